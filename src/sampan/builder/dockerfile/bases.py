"""Checks that the FROM lines name images, with the arguments that a build would have. Pure."""

from collections.abc import Mapping

from sampan.builder.dockerfile.expand import expand
from sampan.builder.dockerfile.source import SourceRange
from sampan.builder.dockerfile.stages import Dockerfile
from sampan.errors import InvalidArgument
from sampan.oci.reference import HexRepositoryName, parse_reference

PLATFORM_ARGUMENTS = frozenset(
    f"{side}{part}"
    for side in ("TARGET", "BUILD")
    for part in ("PLATFORM", "OS", "OSVERSION", "ARCH", "VARIANT")
) | {"TARGETSTAGE"}


class BadBase(InvalidArgument):
    def __init__(self, reason: str, where: SourceRange) -> None:
        super().__init__(reason)
        self.where = where


def list_global_arguments(file: Dockerfile, build_args: Mapping[str, str | None]) -> dict[str, str]:
    """Return the values of the ARGs before the first FROM; those without a value are absent."""
    arguments: dict[str, str] = {}
    for arg in file.global_args:
        for name, default in arg.names:
            value = build_args.get(name)
            if value is None and default is not None:
                value = expand_or_empty(default, arguments, file.escape)
            if value is not None:
                arguments[name] = value
    return arguments


def expand_or_empty(text: str, variables: Mapping[str, str], escape: str) -> str:
    """Expand the variables in a word; return "" where a build would fail."""
    try:
        return expand(text, variables, escape)
    except InvalidArgument:
        return ""


def is_reference(text: str) -> bool:
    """Return whether the text is a valid image reference or image id."""
    try:
        parse_reference(text)
    except HexRepositoryName:  # the id of a local image
        return True
    except InvalidArgument:
        return False
    return True


def check_bases(file: Dockerfile, build_args: Mapping[str, str | None]) -> None:
    """Check that each FROM names an earlier stage or a valid image reference or ID.

    Expands global ARGs, with placeholders for the platform arguments. Raises BadBase, or
    ExpansionFailed.
    """
    variables = dict.fromkeys(PLATFORM_ARGUMENTS, "x") | list_global_arguments(file, build_args)
    for stage in file.stages:
        base = stage.base
        name = expand(base.base, variables, file.escape)
        if not name:
            raise BadBase(f"base name ({base.base}) should not be blank", base.where)
        if file.find_earlier(name, stage.index) is None and not is_reference(name):
            reason = f'failed to parse stage name "{name}": invalid reference format'
            raise BadBase(reason, base.where)
