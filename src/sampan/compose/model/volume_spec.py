"""The short syntax of a service's volumes: `[SOURCE:]TARGET[:OPTION,...]`.

A source that begins with `.`, `/` or `~` (or a Windows drive) is a path, anything else the name
of a volume; without source the volume is anonymous. Colons inside `${...}` are not separators,
because files may be shown without interpolation.
"""

from typing import Any

from sampan.errors import InvalidArgument

_PROPAGATIONS = {"rprivate", "private", "rshared", "shared", "rslave", "slave"}
_SELINUX = {"z", "Z"}


class BadVolume(InvalidArgument):
    def __init__(self, spec: str, problem: str) -> None:
        super().__init__(f"invalid spec: {spec}: {problem}" if spec else problem)


def parse_volume(spec: str) -> dict[str, Any]:
    """Return a short volume entry in long syntax. Raises BadVolume.

    A bind mount gets `create_host_path`. A spec of one or two characters is always the target of an
    anonymous volume.
    """
    if not spec:
        raise BadVolume("", "invalid empty volume spec")
    if len(spec) <= 2:
        return {"type": "volume", "target": spec}
    sections = _split_sections(spec)
    if "" in sections:
        raise BadVolume(spec, "empty section between colons")
    if len(sections) > 3:
        raise BadVolume(spec, "too many colons")
    if len(sections) == 1:
        return {"type": "volume", "target": spec, "volume": {}}
    volume: dict[str, Any] = {"source": sections[0], "target": sections[1]}
    for option in sections[2].split(",") if len(sections) == 3 else ():
        _add_option(volume, option)
    if _is_path(sections[0]):
        volume["type"] = "bind"
        volume.setdefault("bind", {})["create_host_path"] = True
    else:
        volume["type"] = "volume"
        volume.setdefault("volume", {})
    return volume


def _add_option(volume: dict[str, Any], option: str) -> None:
    """Write one option into the long syntax; skip unknown ones, as Docker Compose does."""
    if option == "ro":
        volume["read_only"] = True
    elif option == "rw":
        volume.pop("read_only", None)
    elif option == "nocopy":
        volume["volume"] = {"nocopy": True}
    elif option in _PROPAGATIONS:
        volume.setdefault("bind", {})["propagation"] = option
    elif option in _SELINUX:
        volume.setdefault("bind", {})["selinux"] = option


def _split_sections(spec: str) -> list[str]:
    """Split at colons, except inside `${...}` and after a drive letter."""
    sections = []
    current = ""
    depth = 0
    for index, char in enumerate(spec):
        if char == "$" and spec[index + 1 : index + 2] == "{":
            depth += 1
        elif char == "}" and depth:
            depth -= 1
        is_drive = len(current) == 1 and current.isalpha()
        if char == ":" and not depth and not is_drive:
            sections.append(current)
            current = ""
        else:
            current += char
    return [*sections, current]


def _is_path(source: str) -> bool:
    """Return whether a mount's source is a host path rather than a volume's name."""
    if source[0] in "./~" or source.startswith("\\\\"):
        return True
    return len(source) > 1 and source[0].isalpha() and source[1] == ":"
