"""Describe how a container's argument vector was derived."""

import re
from contextlib import suppress
from pathlib import Path

from sampan.engine.containers.record import Container
from sampan.engine.containers.run.health_rules import make_probe
from sampan.wire.extensions.labels import COMPOSE_PREFIX
from sampan.wire.recorder.records import CommandPart

_MAX_FILE_BYTES = 1 << 20
_MAX_FILES = 8
_COMMAND_KEY = r"\b(?:command|entrypoint):"
# The words may span lines. They are in a lookahead, so that a match never consumes the next key.
_TRUNCATED_COMMAND = re.compile(
    rf"^[^#\n]{{0,200}}{_COMMAND_KEY}(?=\s{{1,100}}+(?:[>|][-+]?\s)?"
    rf"(?P<words>(?:(?!{_COMMAND_KEY})[^;&|<>#]){{1,2000}})(?P<operator>[;&|<>]{{1,2}}))",
    re.MULTILINE,
)


def describe_command(container: Container) -> list[CommandPart]:
    """Return the entrypoint and the command, which together are the argument vector."""
    config = container.config
    explicit = container.explicit_config
    entrypoint = "entrypoint"
    command = "command"
    if explicit is not None:  # older records do not say who set what
        owner = "the service's" if container.project else "the container's"
        entrypoint = f"{owner} entrypoint" if explicit.Entrypoint else "the image's ENTRYPOINT"
        command = f"{owner} command" if explicit.Cmd else "the image's CMD"
    parts = [
        CommandPart(entrypoint, config.Entrypoint or []),
        CommandPart(command, config.Cmd or []),
    ]
    return [part for part in parts if part.Args]


def describe_check_command(container: Container) -> list[CommandPart]:
    """Return the argument vector of the health check, if the container has one."""
    probe = make_probe(container.config.Healthcheck, container.config.Shell)
    return [CommandPart("its health check", list(probe.argv))] if probe else []


def find_dropped_operator(container: Container) -> str:
    """Return the shell operator at which Compose cut the container's command, or "". Blocks.

    Only the words before the operator reach the engine, so this searches the project's files, if
    they are on this machine, for those words followed by an operator.
    """
    commands = [_split_words(" ".join(part.Args)) for part in describe_command(container)]
    paths = container.explicit_labels.get(f"{COMPOSE_PREFIX}project.config_files", "").split(",")
    for path in map(Path, paths[:_MAX_FILES]):
        with suppress(OSError):
            if not (path.is_file() and 0 < path.stat().st_size <= _MAX_FILE_BYTES):
                continue
            for match in _TRUNCATED_COMMAND.finditer(path.read_text(errors="replace")):
                is_merge_key = match["operator"] == "<<"
                if not is_merge_key and _split_words(match["words"]) in commands:
                    return match["operator"]
    return ""


def _split_words(text: str) -> list[str]:
    return re.findall(r"""[^\s"']+""", text)
