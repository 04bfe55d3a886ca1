"""`images --tree`: list each image's tags, followed by its platforms.

    IMAGE              ID             DISK USAGE   CONTENT SIZE   EXTRA
    app:1
    app:latest         755db1c5c96e       1.98MB         1.16MB   U
    ├─ linux/amd64     19d8e5f16335       3.14MB         1.15MB   U
    └─ linux/arm64     70f1c8ec7b30           0B             0B

U: a container uses it. The columns and their trailing spaces match Docker's.
"""

import sys

from sampan.cli.command import Exit
from sampan.cli.human import format_size, shorten_id
from sampan.cli.terminal import get_size
from sampan.cli.type_hints import Any, Iterator, Mapping
from sampan.lib.text.flags import Flags

Item = dict[str, Any]
Row = tuple[str, ...]  # the name, then none or all of the other columns


UNTAGGED = "<untagged>"
LEGEND = "i Info →  U  In Use"
_HEADINGS = ("IMAGE", "ID", "DISK USAGE", "CONTENT SIZE", "EXTRA")
_WIDTHS = (12, 10, 12, 5)  # of all columns but the first
_GAP = " " * 3
_INCOMPATIBLE_FLAGS = ("quiet", "no-trunc", "digests", "format")
_BOLD = "\x1b[1m"
_BLUE = "\x1b[34m\x1b[1m"
_RESET = "\x1b[0m"


def check_flags(flags: Flags) -> None:
    """Raise Exit for flags that `--tree` can't be combined with."""
    for name in _INCOMPATIBLE_FLAGS:
        if flags.is_set(name):
            raise Exit(1, f"--{name} is not yet supported with --tree")


def render_tree(images: list[Item], environment: Mapping[str, str]) -> str:
    """Render the image tree, with colours and a legend if stdout is a terminal.

    Images are sorted by name, untagged ones last. NO_COLOR disables the colours.
    """
    columns = get_size(1)[1] if sys.stdout.isatty() else 0
    blocks = sorted(
        map(_list_image_rows, images), key=lambda rows: (rows[0][0] == UNTAGGED, rows[0][0])
    )
    spaced = any(row[0].startswith(("├", "└")) for rows in blocks for row in rows)
    width = max(len(row[0]) for row in [_HEADINGS, *(row for rows in blocks for row in rows)])
    coloured = bool(columns) and "NO_COLOR" not in environment
    lines = [LEGEND.rjust(columns)] if columns else []
    lines.append(_colour(_format_line(_HEADINGS, width), _BOLD if coloured else ""))
    for rows in blocks:
        for row in rows:
            is_name = not row[0].startswith(("├", "└"))
            text = _format_line(row, width)
            lines.append(
                _colour(text[:width], _BLUE if coloured and is_name else "") + text[width:]
            )
        lines += [""] if spaced else []
    return "".join(f"{line}\n" for line in lines)


def _colour(text: str, colour: str) -> str:
    return f"{colour}{text}{_RESET}" if colour else text


def _format_line(row: Row, width: int) -> str:
    """Pad the name to `width`, and align any other cells; the sizes are right-aligned."""
    name, *cells = row
    if not cells:
        return name.ljust(width)
    image_id, usage, content, extra = (
        cell.rjust(cell_width) if number in {1, 2} else cell.ljust(cell_width)
        for number, (cell, cell_width) in enumerate(zip(cells, _WIDTHS, strict=True))
    )
    return _GAP.join([name.ljust(width), image_id, usage, content, extra])


def _list_image_rows(image: Item) -> list[Row]:
    """Return an image's rows: its names, the last one with the sizes, then its platforms."""
    manifests = image.get("Manifests") or []
    image_manifests = [manifest for manifest in manifests if manifest.get("Kind") == "image"]
    is_used = image.get("Containers", 0) > 0 or any(map(_is_used, image_manifests))
    content = sum(manifest["Size"]["Content"] for manifest in manifests)
    names = sorted(tag for tag in image.get("RepoTags") or () if tag != "<none>:<none>")
    *others, last = names or [UNTAGGED]
    return [
        *((name,) for name in others),
        (
            last,
            shorten_id(image["Id"]),
            format_size(image["Size"]),
            format_size(content),
            "U" if is_used else "",
        ),
        *_list_platform_rows(image_manifests),
    ]


def _list_platform_rows(manifests: list[Item]) -> Iterator[Row]:
    """Yield a row for each manifest: branch and platform, short ID, both sizes, and "U" if used."""
    for manifest in manifests:
        branch = "└─" if manifest is manifests[-1] else "├─"
        sizes = manifest["Size"]
        yield (
            f"{branch} {_format_platform(manifest['ImageData'].get('Platform') or {})}",
            shorten_id(manifest["ID"]),
            format_size(sizes["Total"]),
            format_size(sizes["Content"]),
            "U" if _is_used(manifest) else "",
        )


def _is_used(manifest: Item) -> bool:
    """Return whether any container uses the manifest's image."""
    return bool((manifest.get("ImageData") or {}).get("Containers"))


def _format_platform(platform: Mapping[str, str]) -> str:
    parts = (platform.get(name, "") for name in ("os", "architecture", "variant"))
    return "/".join(part for part in parts if part)
