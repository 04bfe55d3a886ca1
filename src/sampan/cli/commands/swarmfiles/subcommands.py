"""The shared implementation of the `secret` and `config` subcommands."""

import base64
import sys

from sampan.cli.batch import for_each
from sampan.cli.command import Command, Exit
from sampan.cli.commands.inspect import PRETTY_FLAGS, print_objects_or_pretty
from sampan.cli.context import Context
from sampan.cli.human import (
    format_age,
    format_label_lines,
    format_labels,
    format_utc,
    make_label_getter,
    make_label_heading,
    make_natural_key,
    parse_seconds,
)
from sampan.cli.output import Listing
from sampan.cli.runflags.checks import parse_label
from sampan.cli.type_hints import Any
from sampan.client.api import encode_filters
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags


def _read_content(path: str) -> bytes:
    """Read a file, or stdin for "-". Raises Exit if the file cannot be read."""
    if path == "-":
        return sys.stdin.buffer.read()
    try:
        with open(path, "rb") as file:
            return file.read()
    except OSError as error:
        raise Exit(
            1, f"error reading from {path}: open {path}: {str(error.strerror).lower()}"
        ) from error


def format_file(item: dict[str, Any], kind: str) -> str:
    """Format a secret or config for `inspect --pretty`.

    Lists its content revisions (`Editions`), if any. A config's data is included; a secret's never
    is.
    """
    spec = item["Spec"]
    is_secret = kind == "secret"  # Docker aligns secrets with spaces
    gap = " " * 14 if is_secret else "\t\t\t"
    text = f"ID:{gap}{item['ID']}\nName:{gap}{spec['Name']}\n"
    text += format_label_lines("Labels", spec.get("Labels"))
    if is_secret:
        text += f"Driver:            {(spec.get('Driver') or {}).get('Name', '')}\n"
    gap = " " * 8 if is_secret else " " * 12 + "\t"
    text += f"Created at:{gap}{format_utc(item['CreatedAt'])}\n"
    text += f"Updated at:{gap}{format_utc(item['UpdatedAt'])}\n"
    for number, revision in enumerate(item.get("Editions") or ()):
        text += "" if number else "Editions:\n"
        text += f" {revision['Number']}  {format_utc(revision['CreatedAt'])}\n"
    if not is_secret:
        text += f"Data:\n{base64.b64decode(spec.get('Data', '')).decode(errors='replace')}\n"
    return text


class SwarmFileCommands:
    """The subcommands of `secret` or `config`, as selected by `kind`."""

    def __init__(self, kind: str) -> None:
        self.name = kind

    def make_path(self, name: str) -> str:
        """Return the API path of the named secret or config."""
        return f"/{self.name}s/{quote(name)}"

    def create(self, context: Context, flags: Flags, args: list[str]) -> None:
        """Create a secret or config from a file or stdin, and print its id.

        Raises Exit unless exactly one of a file and --driver is given.
        """
        driver = flags.get_text("driver")
        if driver and len(args) > 1:
            raise Exit(1, "when using secret driver secret data must be empty")
        if len(args) < 2 and not driver:
            raise Exit(1, f"{self.name} file is required")
        body: dict[str, object] = {"Name": args[0], "Labels": flags.get_map("label")}
        if len(args) > 1:
            body["Data"] = base64.b64encode(_read_content(args[1])).decode()
        if driver:
            body["Driver"] = {"Name": driver}
        if template := flags.get_text("template-driver"):
            body["Templating"] = {"Name": template}
        context.println(context.client.post(f"/{self.name}s/create", body=body)["ID"])

    def inspect(self, context: Context, flags: Flags, names: list[str]) -> int:
        """Print secrets or configs as JSON or with --pretty as text; return 1 if any is missing."""

        def get(name: str) -> Any:
            return context.client.get(self.make_path(name))

        return print_objects_or_pretty(
            context, flags, get, names, lambda document: format_file(document, self.name)
        )

    def list_all(self, context: Context, flags: Flags, _args: list[str]) -> None:
        """List the secrets or configs, sorted by name.

        The default format is the client config's `secretFormat` or `configFormat`.
        """
        query = encode_filters(flags.get_filters())
        items = context.client.get(f"/{self.name}s", query)
        items.sort(key=lambda item: make_natural_key(item["Spec"]["Name"]))
        if flags.get_bool("quiet"):
            context.out("".join(item["ID"] + "\n" for item in items))
            return
        format_text = flags.get_text("format") or context.config.get_string(f"{self.name}Format")
        context.out(self._make_listing().render(items, format_text))

    def _make_listing(self) -> Listing:
        """Define the table of `secret ls` or `config ls`."""
        columns: dict[str, Any] = {
            "ID": ("ID", lambda item: item["ID"]),
            "Name": ("NAME", lambda item: item["Spec"]["Name"]),
            "Driver": ("DRIVER", lambda item: (item["Spec"].get("Driver") or {}).get("Name", "")),
            "CreatedAt": ("CREATED", lambda item: format_age(parse_seconds(item["CreatedAt"]))),
            "UpdatedAt": ("UPDATED", lambda item: format_age(parse_seconds(item["UpdatedAt"]))),
            "Labels": ("LABELS", lambda item: format_labels(item["Spec"].get("Labels"))),
            "Label": (
                make_label_heading,
                lambda item: make_label_getter(item["Spec"].get("Labels")),
            ),
        }
        fields = ["ID", "Name", "Driver", "CreatedAt", "UpdatedAt"]
        if self.name == "config":
            fields.remove("Driver")
        return Listing(f"*{self.name}.{self.name}Context", columns, fields)

    def update(self, context: Context, flags: Flags, args: list[str]) -> None:
        """Give a secret or config new content from a file or stdin, and print its name.

        --signal or --restart applies to the tasks that use it; both together raise Exit.
        """
        data = base64.b64encode(_read_content(args[1])).decode()
        self._update_content(context, flags, args[0], "new", {"Data": data})

    def rollback(self, context: Context, flags: Flags, args: list[str]) -> None:
        """Restore the previous content of a secret or config, and print its name.

        --signal or --restart applies to the tasks that use it; both together raise Exit.
        """
        self._update_content(context, flags, args[0], "previous", {})

    def _update_content(
        self, context: Context, flags: Flags, name: str, content: str, overrides: dict[str, str]
    ) -> None:
        """Set a secret or config to its "new" or "previous" content, and print its name.

        --signal or --restart applies to the tasks that use it. Raises Exit if both are given.
        """
        if flags.get_bool("restart") and flags.get_text("signal"):
            raise Exit(1, "--signal and --restart can't be used together")
        current = context.client.get(self.make_path(name))
        query = [("version", str(current["Version"]["Index"])), ("content", content)]
        if on_update := "restart" if flags.get_bool("restart") else flags.get_text("signal"):
            query.append(("then", on_update))
        context.client.post(
            self.make_path(current["ID"]) + "/update", query, body={**current["Spec"], **overrides}
        )
        context.println(name)

    def remove(self, context: Context, _flags: Flags, names: list[str]) -> int:
        """Remove secrets or configs, print each name or error, and return 1 if any fails."""
        return for_each(
            context, names, lambda name: context.client.delete(self.make_path(name)) or name
        )


_SECRET = SwarmFileCommands("secret")
_CONFIG = SwarmFileCommands("config")
_LABEL_FLAG = Flag("-l, --label list", "Labels", check=parse_label)
_TEMPLATE_FLAG = Flag("--template-driver string", "Template driver")
_LIST_FLAGS = (
    Flag("-f, --filter filter", "Filter output based on conditions provided"),
    Flag("--format string", "Format output: table, json, or a Go template"),
    Flag("-q, --quiet", "Only display IDs"),
)

_ON_UPDATE_FLAGS = (
    Flag("--restart", "Replace the tasks that use it, following each service's update policy"),
    Flag("-s, --signal string", "Signal to send to its containers after the update"),
)

SECRET_CREATE = Command(
    _SECRET.create,
    "[OPTIONS] SECRET [file|-]",
    flags=(Flag("-d, --driver string", "Secret driver"), _LABEL_FLAG, _TEMPLATE_FLAG),
)
SECRET_INSPECT = Command(_SECRET.inspect, "[OPTIONS] SECRET [SECRET...]", flags=PRETTY_FLAGS)
SECRET_LS = Command(_SECRET.list_all, "[OPTIONS]", flags=_LIST_FLAGS)
SECRET_RM = Command(_SECRET.remove, "SECRET [SECRET...]")
CONFIG_CREATE = Command(
    _CONFIG.create, "[OPTIONS] CONFIG file|-", flags=(_LABEL_FLAG, _TEMPLATE_FLAG)
)
CONFIG_INSPECT = Command(_CONFIG.inspect, "[OPTIONS] CONFIG [CONFIG...]", flags=PRETTY_FLAGS)
CONFIG_LS = Command(_CONFIG.list_all, "[OPTIONS]", flags=_LIST_FLAGS)
CONFIG_RM = Command(_CONFIG.remove, "CONFIG [CONFIG...]")
_UPDATE_USAGE = "[OPTIONS] {} file|-"
_ROLLBACK_USAGE = "[OPTIONS] {}"
SECRET_UPDATE = Command(_SECRET.update, _UPDATE_USAGE.format("SECRET"), flags=_ON_UPDATE_FLAGS)
SECRET_ROLLBACK = Command(
    _SECRET.rollback, _ROLLBACK_USAGE.format("SECRET"), flags=_ON_UPDATE_FLAGS
)
CONFIG_UPDATE = Command(_CONFIG.update, _UPDATE_USAGE.format("CONFIG"), flags=_ON_UPDATE_FLAGS)
CONFIG_ROLLBACK = Command(
    _CONFIG.rollback, _ROLLBACK_USAGE.format("CONFIG"), flags=_ON_UPDATE_FLAGS
)
