"""Loads a project to convert, keeping the variables of its env files separate.

Only this module of the package reads files; the others use `ConversionSource.read`.
"""

from pathlib import Path

from sampan.compose.convert.report import ConversionSource
from sampan.compose.load.consistency import check_container_names
from sampan.compose.load.environment import resolve_environment
from sampan.compose.load.load import LoadOptions, load_project
from sampan.lib.records import replace


def load_source(options: LoadOptions) -> ConversionSource:
    """Load a project, keeping its env files' variables apart; warn that jobs are left out.

    Raises what `load_project` does, and BadKey for a duplicate `container_name`.
    """
    warnings: list[str] = []
    options = replace(options, resolve_environment=False, discard_label_files=True)
    project = load_project(options)
    check_container_names(project)
    warnings += [f'job "{name}" is left out: jobs are not converted' for name in project.jobs]
    from_env_files: dict[str, dict[str, str]] = {}
    services = {}
    for name, service in project.services.items():
        resolved = resolve_environment(service, project.environment, warnings.append).environment
        explicit = service.environment
        from_env_files[name] = {
            key: text for key, text in resolved.items() if key not in explicit and text is not None
        }
        services[name] = replace(
            service, env_file=(), environment={key: resolved[key] for key in explicit}
        )
    project = replace(project, services=services, warnings=(*project.warnings, *warnings))
    return ConversionSource(project=project, from_env_files=from_env_files, read=read_regular_file)


def read_regular_file(path: str) -> bytes | None:
    """Return a regular file's content, or None if it is not a readable regular file."""
    file = Path(path)
    try:
        return file.read_bytes() if file.is_file() else None
    except OSError:
        return None
