"""The shared implementation of the `secret` and `config` subcommands."""

import base64
import sys

from sampan.cli.command import Command, Exit
from sampan.cli.commands.inspect import PRETTY_FLAGS, show_or_describe
from sampan.cli.context import Context
from sampan.cli.each import for_each
from sampan.cli.hints import Any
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
from sampan.client.api import encode_filters
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags


def _read_content(path: str) -> bytes:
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
    """Format a secret or config for `inspect --pretty`."""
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
    for number, edition in enumerate(item.get("Editions") or ()):
        text += "" if number else "Editions:\n"
        text += f" {edition['Number']}  {format_utc(edition['CreatedAt'])}\n"
    if not is_secret:
        text += f"Data:\n{base64.b64decode(spec.get('Data', '')).decode(errors='replace')}\n"
    return text


class SwarmFileVerbs:
    """The subcommands of `secret` or `config`, as selected by `kind`."""

    def __init__(self, name: str) -> None:
        self.name = name

    def path(self, name: str) -> str:
        """Return the API path of the named secret or config."""
        return f"/{self.name}s/{quote(name)}"

    def create(self, context: Context, flags: Flags, words: list[str]) -> None:
        """Create a secret or config from a file or stdin, and print its id."""
        driver = flags.text("driver")
        if driver and len(words) > 1:
            raise Exit(1, "when using secret driver secret data must be empty")
        if len(words) < 2 and not driver:
            raise Exit(1, f"{self.name} file is required")
        body: dict[str, object] = {"Name": words[0], "Labels": flags.mapping("label")}
        if len(words) > 1:
            body["Data"] = base64.b64encode(_read_content(words[1])).decode()
        if driver:
            body["Driver"] = {"Name": driver}
        if template := flags.text("template-driver"):
            body["Templating"] = {"Name": template}
        context.say(context.client.post(f"/{self.name}s/create", body=body)["ID"])

    def inspect(self, context: Context, flags: Flags, names: list[str]) -> int:
        """Print the details of the named secrets or configs."""

        def get(name: str) -> Any:
            return context.client.get(self.path(name))

        return show_or_describe(
            context, flags, get, names, lambda document: format_file(document, self.name)
        )

    def show_all(self, context: Context, flags: Flags, _words: list[str]) -> None:
        """List the secrets or configs, sorted by name."""
        query = encode_filters(flags.filters())
        items = context.client.get(f"/{self.name}s", query)
        items.sort(key=lambda item: make_natural_key(item["Spec"]["Name"]))
        if flags.on("quiet"):
            context.out("".join(item["ID"] + "\n" for item in items))
            return
        format_text = flags.text("format") or context.config.text(f"{self.name}Format")
        context.out(self._make_listing().text(items, format_text))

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

    def update(self, context: Context, flags: Flags, words: list[str]) -> None:
        """Give a secret or config new content from a file or stdin."""
        data = base64.b64encode(_read_content(words[1])).decode()
        self._change(context, flags, words[0], "new", {"Data": data})

    def rollback(self, context: Context, flags: Flags, words: list[str]) -> None:
        """Restore the previous content of a secret or config."""
        self._change(context, flags, words[0], "previous", {})

    def _change(
        self, context: Context, flags: Flags, name: str, content: str, more: dict[str, str]
    ) -> None:
        """Set a secret or config to its "new" or "previous" content, and print its name.

        --signal or --restart applies to the tasks that use it. Raises Exit if both are given.
        """
        if flags.on("restart") and flags.text("signal"):
            raise Exit(1, "--signal and --restart can't be used together")
        held = context.client.get(self.path(name))
        query = [("version", str(held["Version"]["Index"])), ("content", content)]
        if then := "restart" if flags.on("restart") else flags.text("signal"):
            query.append(("then", then))
        context.client.post(self.path(held["ID"]) + "/update", query, body={**held["Spec"], **more})
        context.say(name)

    def remove(self, context: Context, _flags: Flags, names: list[str]) -> int:
        """Remove the named secrets or configs."""
        return for_each(context, names, lambda name: context.client.delete(self.path(name)) or name)


_SECRET = SwarmFileVerbs("secret")
_CONFIG = SwarmFileVerbs("config")
_LABEL = Flag("-l, --label list", "Labels", check=parse_label)
_TEMPLATE = Flag("--template-driver string", "Template driver")
_LIST = (
    Flag("-f, --filter filter", "Filter output based on conditions provided"),
    Flag("--format string", "Format output: table, json, or a Go template"),
    Flag("-q, --quiet", "Only display IDs"),
)

_THEN = (
    Flag("--restart", "Replace the tasks that use it, following each service's update policy"),
    Flag("-s, --signal string", "Signal to send to its containers after the update"),
)

SECRET_CREATE = Command(
    _SECRET.create,
    "[OPTIONS] SECRET [file|-]",
    flags=(Flag("-d, --driver string", "Secret driver"), _LABEL, _TEMPLATE),
)
SECRET_INSPECT = Command(_SECRET.inspect, "[OPTIONS] SECRET [SECRET...]", flags=PRETTY_FLAGS)
SECRET_LS = Command(_SECRET.show_all, "[OPTIONS]", flags=_LIST)
SECRET_RM = Command(_SECRET.remove, "SECRET [SECRET...]")
CONFIG_CREATE = Command(_CONFIG.create, "[OPTIONS] CONFIG file|-", flags=(_LABEL, _TEMPLATE))
CONFIG_INSPECT = Command(_CONFIG.inspect, "[OPTIONS] CONFIG [CONFIG...]", flags=PRETTY_FLAGS)
CONFIG_LS = Command(_CONFIG.show_all, "[OPTIONS]", flags=_LIST)
CONFIG_RM = Command(_CONFIG.remove, "CONFIG [CONFIG...]")
_UPDATE = "[OPTIONS] {} file|-"
_ROLLBACK = "[OPTIONS] {}"
SECRET_UPDATE = Command(_SECRET.update, _UPDATE.format("SECRET"), flags=_THEN)
SECRET_ROLLBACK = Command(_SECRET.rollback, _ROLLBACK.format("SECRET"), flags=_THEN)
CONFIG_UPDATE = Command(_CONFIG.update, _UPDATE.format("CONFIG"), flags=_THEN)
CONFIG_ROLLBACK = Command(_CONFIG.rollback, _ROLLBACK.format("CONFIG"), flags=_THEN)
