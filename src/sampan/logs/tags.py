"""Log record attributes: a templated tag, and selected labels and environment variables.

A tag is a Go template over the container fields that dockerd provides (`LogTagContext`), with the
maps `.ContainerLabels` and `.ContainerEnv`.
"""

import re
from collections.abc import Mapping, Sequence

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.lib.gotemplate.nodes import TemplateError
from sampan.lib.gotemplate.template import Template
from sampan.lib.gotemplate.values import GoStruct

DEFAULT_TAG = "{{.ID}}"


class LogTagContext(Struct, frozen=True, kw_only=True):
    """The container data available to tag templates. `image_id` begins with `sha256:`."""

    id: str
    name: str
    image_id: str
    image_name: str
    command: str
    labels: Mapping[str, str]
    env: Mapping[str, str]
    daemon_name: str = "docker"
    hostname: str = ""
    created: str = ""  # RFC 3339, in UTC
    argv: Sequence[str] = ()

    def to_template_fields(self) -> dict[str, object]:
        """Return the template fields under dockerd's names, except the labels and environment."""
        return {
            "ID": self.id[:12],
            "FullID": self.id,
            "ContainerID": self.id,
            "Name": self.name,
            "ContainerName": f"/{self.name}",
            "ImageID": self.image_id.removeprefix("sha256:")[:12],
            "ImageFullID": self.image_id,
            "ContainerImageID": self.image_id,
            "ImageName": self.image_name,
            "ContainerImageName": self.image_name,
            "Command": self.command,
            "ContainerEntrypoint": self.argv[0] if self.argv else "",
            "ContainerArgs": list(self.argv[1:]),
            "ContainerCreated": f"{self.created[:-1].replace('T', ' ')} +0000 UTC",
            "DaemonName": self.daemon_name,
            "Hostname": self.hostname,
        }


# Placeholder values for validating a template.
SAMPLE_CONTEXT = LogTagContext(
    id="0" * 64,
    name="name",
    image_id=f"sha256:{'0' * 64}",
    image_name="image",
    command="command",
    labels={},
    env={},
    hostname="host",
    created="2026-01-02T03:04:05Z",
    argv=("command",),
)


class InvalidLogTag(InvalidArgument):
    def __init__(self, reason: str) -> None:
        # Parse errors omit the template's name.
        message = reason.replace("template: :", "template: log-tag:", 1)
        super().__init__(f"failed to initialize logging driver: {message}")


def render(template: str, context: LogTagContext) -> str:
    """Render a tag's template for a container. Raises InvalidArgument."""
    fields = context.to_template_fields() | {
        "ContainerLabels": context.labels,
        "ContainerEnv": context.env,
    }
    try:
        return Template(template, name="log-tag").render(GoStruct(fields))
    except TemplateError as error:
        raise InvalidLogTag(str(error)) from error


def render_tag(options: Mapping[str, str], context: LogTagContext) -> str:
    """Render the option `tag`, by default the short container id, for a remote driver."""
    return render(options.get("tag") or DEFAULT_TAG, context)


def compile_pattern(text: str) -> re.Pattern[str]:
    """Compile an option's regular expression. Raises InvalidArgument."""
    try:
        return re.compile(text)
    except re.error as error:
        raise InvalidArgument(f"invalid regular expression '{text}': {error}") from error


def select_attributes(options: Mapping[str, str], context: LogTagContext) -> dict[str, str]:
    """Return the labels and environment variables that the log options select.

    The options are `labels`, `env`, `labels-regex` and `env-regex`.
    """
    attributes: dict[str, str] = {}
    for names, source in (
        (options.get("labels"), context.labels),
        (options.get("env"), context.env),
    ):
        for name in (names or "").split(","):
            if name.strip() in source:
                attributes[name.strip()] = source[name.strip()]
    for regex, source in (
        (options.get("labels-regex"), context.labels),
        (options.get("env-regex"), context.env),
    ):
        if regex:
            pattern = compile_pattern(regex)
            attributes.update({name: text for name, text in source.items() if pattern.search(name)})
    return attributes


def build_attributes(options: Mapping[str, str], context: LogTagContext) -> dict[str, str]:
    """Return the `attrs` of json-file records: `select_attributes`, plus the tag if set."""
    attributes = select_attributes(options, context)
    if tag := options.get("tag"):
        attributes["tag"] = render(tag, context)
    return attributes
