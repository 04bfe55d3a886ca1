"""Listings: tables as Docker prints them, JSON lines, and templates over rows.

A listing has columns (field name -> heading and a function of the item) and items. The default
table needs neither rows nor the template engine, which are loaded for `--format` only.

`--format` is "" or "table" (default columns), "json", "table TEMPLATE", or a template.
"""

from __future__ import annotations

from _collections_abc import Callable, Iterable, Mapping, Sequence

from sampan.cli.command import Exit
from sampan.cli.context import Context
from sampan.lib.text.flags import Flag, Flags

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from sampan.lib.gotemplate.template import Template
    from sampan.lib.gotemplate.values import TemplateRow

Column = tuple[str | Callable[..., object], Callable[..., object]]
Columns = Mapping[str, Column]

TEMPLATE_STATUS = 64  # exit status for a template syntax error
MIN_WIDTH = 10
PADDING = 3
LIST_FORMAT = Flag("--format string", "Format output: table, json, or a Go template")


def align_columns(
    lines: Sequence[Sequence[str]], *, min_width: int = MIN_WIDTH, gap: int = PADDING
) -> str:
    """Format cells in columns; a column spans the adjacent lines that have it, as in tabwriter.

    A line's last cell is not padded, and lines without cells are dropped.
    """
    padded = [list(cells) for cells in lines]
    for column in range(max(map(len, padded), default=0) - 1):
        run: list[list[str]] = []
        for cells in (*padded, []):
            if column < len(cells) - 1:
                run.append(cells)
            elif run:
                width = max(min_width, max(len(row[column]) for row in run) + gap)
                for row in run:
                    row[column] = row[column].ljust(width)
                run = []
    return "".join("".join(cells) + "\n" for cells in padded if cells)


class Listing:
    """The columns of a list subcommand. `fields` selects the columns of the default table."""

    __slots__ = ("columns", "fields", "type_name")

    def __init__(self, type_name: str, columns: Columns, fields: Sequence[str]) -> None:
        self.type_name = type_name
        self.columns = columns
        self.fields = fields

    def print_items(
        self, context: Context, flags: Flags, items: Iterable[object], config_key: str
    ) -> None:
        """Print the items using --format, --quiet or `config_key` in config.json, in that order.

        --quiet prints IDs, or names if the listing has no ID column.
        """
        format_text = flags.get_text("format")
        if flags.get_bool("quiet") and format_text in {"", "table"}:
            _, identify = self.columns.get("ID") or self.columns["Name"]
            context.out("".join(f"{identify(item)}\n" for item in items))
        else:
            context.out(self.render(items, format_text or context.config.get_string(config_key)))

    def render(
        self, items: Iterable[object], format_text: str = "", *, strict: bool = False
    ) -> str:
        """Format the items. Raises Exit for a bad template; with `strict` also without items."""
        format_text = format_text.strip()
        if format_text in {"", "table"}:
            return self._format_default_table(items)
        if format_text == "json":
            return "".join(record.to_json() + "\n" for record in self._make_records(items))
        return self._render_template(items, format_text, strict=strict)

    def _format_default_table(self, items: Iterable[object]) -> str:
        selected = [self.columns[name] for name in self.fields]
        lines = [[str(heading) for heading, _ in selected]]
        lines += [[str(value(item)) for _, value in selected] for item in items]
        return self._align(lines)

    def _align(self, lines: Sequence[Sequence[str]]) -> str:
        return align_columns(lines)

    def _make_records(self, items: Iterable[object]) -> list[TemplateRow]:
        """Wrap each item so that a Go template can read its columns."""
        from sampan.lib.gotemplate.values import TemplateRow

        return [TemplateRow(self.type_name, self.columns, item) for item in items]

    def _render_template(self, items: Iterable[object], format_text: str, *, strict: bool) -> str:
        """Render the items with a Go template; `strict` tries it even without items.

        A `table ` prefix adds the headings, and aligns the tab-separated cells.
        """
        is_table = format_text.startswith("table ")
        body = format_text[5:].strip() if is_table else format_text
        template = parse_template(unescape(body), offset=6 if is_table else 0)
        rows = [render_template(template, record) for record in self._make_records(items)]
        if not is_table and (rows or not strict):
            return "".join(row + "\n" for row in rows)
        heading = render_template(template, self._make_heading_record())
        if not is_table:
            return ""
        return align_columns([row.split("\t") for row in [heading, *rows]])

    def _make_heading_record(self) -> TemplateRow:
        """Build the template row in which each column yields its heading."""
        from sampan.lib.gotemplate.values import TemplateRow

        columns = {
            name: ("", _make_constant(heading)) for name, (heading, _) in self.columns.items()
        }
        return TemplateRow(self.type_name, columns, None)


def _make_constant(value: object) -> Callable[[object], object]:
    """Return a function that ignores its argument and returns `value`."""
    return lambda _item: value


def render_document(document: dict[str, Any], text: str, name: str = "") -> str:
    """Render the template `text`, called `name`, over one of the API's documents.

    Raises Exit with status 64 for a syntax error, and with status 1 if execution fails.
    """
    from sampan.cli.go_types import to_go_value
    from sampan.lib.gotemplate.nodes import TemplateError

    template = parse_template(unescape(text), name=name, status=TEMPLATE_STATUS)
    try:
        return template.render(to_go_value(document))
    except TemplateError as error:
        raise Exit(1, f"\n{error}") from error


def unescape(text: str) -> str:
    """Replace the escapes for tab and newline, which shells leave alone in formats."""
    return text.replace("\\t", "\t").replace("\\n", "\n")


def parse_template(text: str, *, name: str = "", offset: int = 0, status: int = 1) -> Template:
    """Parse a Go template. Raises Exit with `status` and Docker's message on a syntax error."""
    from sampan.lib.gotemplate.nodes import TemplateError
    from sampan.lib.gotemplate.template import Template

    try:
        return Template(text, name=name, offset=offset)
    except TemplateError as error:
        prefix = "failed to parse template" if status == 1 else "template parsing error"
        raise Exit(status, f"{prefix}: {error}") from error


def render_template(template: Template, data: object) -> str:
    """Render the template with `data`. Raises Exit if template execution fails."""
    from sampan.lib.gotemplate.nodes import TemplateError

    try:
        return template.render(data)
    except TemplateError as error:
        raise Exit(1, f"failed to execute template: {error}") from error
