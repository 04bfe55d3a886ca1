"""Find the project of `rollback` and `history`, which must work with a broken Compose file."""

from contextlib import suppress

from sampan.cli.commands.compose.context import ComposeContext
from sampan.client.api import encode_filters
from sampan.compose.model.labels import CONFIG_FILES, PROJECT
from sampan.compose.model.model import Project
from sampan.errors import InvalidArgument, SampanError


def identify_project(context: ComposeContext) -> tuple[str, Project | None]:
    """Return the project's name, and the project if its files can be loaded.

    Warns about files that can't. Raises SampanError if the name is unknown.
    """
    try:
        return context.get_project_name(), context.find_project()
    except SampanError as error:
        name = _find_name(context)
        if not name:
            raise InvalidArgument(
                error.message,
                hint="name the project with -p; `sampan compose ls` lists the projects",
            ) from error
        context.warn(f"continuing with project {name} without its Compose file: {error.message}")
        return name, None


def _find_name(context: ComposeContext) -> str:
    """Return the name in the files, or else of the only project deployed from them, or ""."""
    from sampan.compose.load.files import find_project_files
    from sampan.compose.load.load import read_project_name

    options = context.make_load_options()
    with suppress(SampanError):
        return read_project_name(options)
    with suppress(SampanError):
        files = ",".join(map(str, find_project_files(options).files))
        query = [("all", "1"), *encode_filters({"label": [f"{CONFIG_FILES}={files}"]})]
        containers = context.cli.client.get("/containers/json", query)
        names = {container["Labels"].get(PROJECT, "") for container in containers}
        if len(names) == 1:
            return str(names.pop())
    return ""
