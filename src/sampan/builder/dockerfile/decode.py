"""Converts nodes to typed instructions, and checks their arguments and flags.

Each instruction is decoded on its own, without variable expansion. `decode` is one table from
keyword to function; a new instruction is one function and one line.
"""

import re
from collections.abc import Callable, Mapping
from typing import NoReturn

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.parser import ParsedLine
from sampan.builder.dockerfile.run_mounts import BadMount, MountFields, read_mount
from sampan.builder.dockerfile.source import BadInstruction
from sampan.lib.go.goduration import parse_duration_ns
from sampan.lib.web.url_secrets import redact_credentials

_STAGE_NAME = re.compile(r"[a-z][a-z0-9-_.]*")
_RUN_FLAGS = ("mount", "network", "security", "device")
_COPY_FLAGS = ("chown", "chmod", "link", "exclude")
_NETWORK_MODES = frozenset({"", "default", "none", "host"})
_SECURITY_MODES = frozenset({"", "sandbox", "insecure"})
_KEYWORDS_WITH_FLAGS = frozenset({"ADD", "COPY", "FROM", "HEALTHCHECK", "RUN"})
_MILLISECOND_NS = 1_000_000
_REPEATABLE_FLAGS = frozenset({"mount", "exclude", "device"})
_BOOLEAN_FLAGS = frozenset({"link", "parents", "keep-git-dir", "unpack"})


class InstructionFlags:
    """The `--name=value` words of one instruction, checked against the `allowed` names.

    Raises BadInstruction for unknown, repeated and value-less flags, and invalid booleans.
    """

    def __init__(self, node: ParsedLine, *allowed: str) -> None:
        self._node = node
        self._values: dict[str, list[str]] = {}
        for word in node.flags:
            name, equals, value = word.removeprefix("--").partition("=")
            if name not in allowed:
                raise BadInstruction(f"Unknown flag: {name}", node.where)
            if name in self._values and name not in _REPEATABLE_FLAGS:
                raise BadInstruction(f"Duplicate flag specified: {name}", node.where)
            if not equals and name not in _BOOLEAN_FLAGS:
                raise BadInstruction(f"Missing a value on flag: {name}", node.where)
            if name in _BOOLEAN_FLAGS:
                value = self._parse_boolean(name, value if equals else "true")
            self._values.setdefault(name, []).append(value)

    def _parse_boolean(self, name: str, value: str) -> str:
        """Return "true" or "false" for these values in any case; else raise BadInstruction."""
        lower = value.lower()
        if lower not in {"true", "false"}:
            raise BadInstruction(
                f"Expecting boolean value for flag {name}, not: {value}", self._node.where
            )
        return lower

    def text(self, name: str) -> str:
        """Return the flag's first value, or "" if the flag is absent."""
        return self._values.get(name, [""])[0]

    def texts(self, name: str) -> tuple[str, ...]:
        """Return all values of a flag that may be repeated."""
        return tuple(self._values.get(name, ()))

    def boolean(self, name: str) -> bool | None:
        """Return a boolean flag's value, or None if it wasn't given."""
        return self.text(name) == "true" if self.has(name) else None

    def has(self, name: str) -> bool:
        return name in self._values


def decode(node: ParsedLine) -> kinds.Instruction:
    """Convert a node to its typed instruction. Raises BadInstruction."""
    decoder = _DECODERS.get(node.keyword)
    if decoder is None:
        raise BadInstruction(f"unknown instruction: {node.keyword}", node.where)
    if node.keyword not in _KEYWORDS_WITH_FLAGS:
        # Raises for any flag.
        InstructionFlags(node)
    return decoder(node)


def _fail(node: ParsedLine, reason: str) -> NoReturn:
    raise BadInstruction(reason, node.where)


def _require_arguments(node: ParsedLine) -> None:
    if not node.words:
        _fail(node, f"{node.keyword} requires at least one argument")


def _require_one_argument(node: ParsedLine) -> str:
    if len(node.words) != 1:
        _fail(node, f"{node.keyword} requires exactly one argument")
    return node.words[0]


def _make_command(node: ParsedLine) -> kinds.ProgramLine:
    """Convert an instruction's arguments to a command in shell or exec form."""
    return kinds.ProgramLine(node.words, shell_form=not node.is_json)


def _list_pairs(node: ParsedLine) -> tuple[tuple[str, str], ...]:
    """Return ENV's or LABEL's pairs. Raises BadInstruction for none, or for a blank name."""
    _require_arguments(node)
    pairs = tuple(zip(node.words[::2], node.words[1::2], strict=True))
    if not all(name for name, _ in pairs):
        _fail(node, f"{node.keyword} names can not be blank")
    return pairs


def _decode_from(node: ParsedLine) -> kinds.Instruction:
    """Decode `FROM [--platform=P] BASE [AS NAME]`; the stage name is lowercased and validated."""
    flags = InstructionFlags(node, "platform")
    name = ""
    if len(node.words) == 3 and node.words[1].upper() == "AS":
        name = node.words[2].lower()
        if not _STAGE_NAME.fullmatch(name):
            _fail(
                node,
                f'invalid name for build stage: "{node.words[2]}", '
                "name can't start with a number or contain symbols",
            )
    elif len(node.words) != 1:
        _fail(node, "FROM requires either one or three arguments")
    return kinds.From(
        text=node.text,
        where=node.where,
        base=node.words[0],
        platform=flags.text("platform"),
        stage_name=name,
    )


def _decode_arg(node: ParsedLine) -> kinds.Instruction:
    """Decode ARG to (name, default) pairs, with None for a word without `=`; refuse blank names."""
    _require_arguments(node)
    names: list[tuple[str, str | None]] = []
    for word in node.words:
        name, equals, value = word.partition("=")
        if not name:
            _fail(node, "ARG names can not be blank")
        names.append((name, value if equals else None))
    return kinds.Arg(text=node.text, where=node.where, names=tuple(names))


def _decode_env(node: ParsedLine) -> kinds.Instruction:
    return kinds.Env(text=node.text, where=node.where, pairs=_list_pairs(node))


def _decode_label(node: ParsedLine) -> kinds.Instruction:
    return kinds.Label(text=node.text, where=node.where, pairs=_list_pairs(node))


def _decode_run(node: ParsedLine) -> kinds.Instruction:
    """Decode RUN, validating `--mount`, `--network` and `--security`; exec form has no heredocs."""
    flags = InstructionFlags(node, *_RUN_FLAGS)
    network = flags.text("network")
    security = flags.text("security")
    if network not in _NETWORK_MODES:
        _fail(node, f'unsupported network mode "{network}"')
    if security not in _SECURITY_MODES:
        _fail(node, f'security "{security}" is not valid')
    return kinds.RunInstruction(
        text=node.text,
        where=node.where,
        command=_make_command(node),
        heredocs=() if node.is_json else node.heredocs,
        mounts=tuple(_decode_mount(node, text) for text in flags.texts("mount")),
        network=network,
        security=security,
        devices=flags.texts("device"),
    )


def _decode_mount(node: ParsedLine, text: str) -> MountFields:
    """Split a `--mount` value into its fields. Raises BadInstruction if it is invalid."""
    try:
        return read_mount(text)
    except BadMount as error:
        raise BadInstruction(error.message, node.where) from error


def _decode_copy(node: ParsedLine) -> kinds.Instruction:
    """Decode COPY or ADD; the last word is the destination.

    URL credentials are redacted in the instruction's `text`. Raises BadInstruction for fewer than
    two arguments, a variable in `--from`, or a flag that the keyword does not take.
    """
    is_add = node.keyword == "ADD"
    extra_flags = ("checksum", "keep-git-dir", "unpack") if is_add else ("from", "parents")
    flags = InstructionFlags(node, *_COPY_FLAGS, *extra_flags)
    if not node.words:
        _fail(node, f"{node.keyword} requires at least two arguments")
    if len(node.words) == 1:
        _fail(
            node,
            f"{node.keyword} requires at least two arguments, but only one was provided. "
            "Destination could not be determined",
        )
    source_name = flags.text("from")
    if re.search(r"\$.", source_name):
        _fail(
            node,
            f"variable expansion is not supported for --from, define a new stage with FROM using "
            f"ARG from global scope as a workaround: {source_name}",
        )
    return kinds.CopyInstruction(
        text=redact_credentials(node.text),  # progress, cache and messages show it
        where=node.where,
        sources=_list_copy_sources(node),
        destination=node.words[-1],
        chown=flags.text("chown"),
        chmod=flags.text("chmod"),
        from_stage=source_name,
        is_add=is_add,
        heredocs=node.heredocs,
        link=bool(flags.boolean("link")),
        parents=bool(flags.boolean("parents")),
        excludes=flags.texts("exclude"),
        checksum=flags.text("checksum"),
        keep_git_dir=bool(flags.boolean("keep-git-dir")),
        unpack=flags.boolean("unpack"),
    )


def _decode_cmd(node: ParsedLine) -> kinds.Instruction:
    return kinds.Cmd(text=node.text, where=node.where, command=_make_command(node))


def _decode_entrypoint(node: ParsedLine) -> kinds.Instruction:
    return kinds.Entrypoint(text=node.text, where=node.where, command=_make_command(node))


def _decode_maintainer(node: ParsedLine) -> kinds.Instruction:
    return kinds.Maintainer(text=node.text, where=node.where, author=_require_one_argument(node))


def _decode_expose(node: ParsedLine) -> kinds.Instruction:
    _require_arguments(node)
    return kinds.Expose(text=node.text, where=node.where, ports=node.words)


def _decode_volume(node: ParsedLine) -> kinds.Instruction:
    """Decode VOLUME. Raises BadInstruction if there is no path or a path is blank."""
    _require_arguments(node)
    if not all(path.strip() for path in node.words):
        _fail(node, "VOLUME specified can not be an empty string")
    return kinds.VolumeInstruction(text=node.text, where=node.where, paths=node.words)


def _decode_user(node: ParsedLine) -> kinds.Instruction:
    return kinds.UserInstruction(text=node.text, where=node.where, user=_require_one_argument(node))


def _decode_workdir(node: ParsedLine) -> kinds.Instruction:
    return kinds.Workdir(text=node.text, where=node.where, path=_require_one_argument(node))


def _decode_stop_signal(node: ParsedLine) -> kinds.Instruction:
    return kinds.StopSignal(text=node.text, where=node.where, signal=_require_one_argument(node))


def _decode_shell(node: ParsedLine) -> kinds.Instruction:
    """Decode SHELL. Raises BadInstruction unless the arguments are a non-empty JSON list."""
    _require_arguments(node)
    if not node.is_json:
        _fail(node, "SHELL requires the arguments to be in JSON form")
    return kinds.Shell(text=node.text, where=node.where, words=node.words)


def _decode_onbuild(node: ParsedLine) -> kinds.Instruction:
    """Decode ONBUILD, keeping the trigger as unparsed text with its heredoc bodies appended.

    Raises BadInstruction if the trigger is missing or is ONBUILD, MAINTAINER or FROM.
    """
    _require_arguments(node)
    trigger = node.words[0].split(maxsplit=1)[0].upper()
    if trigger == "ONBUILD":
        _fail(node, "Chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed")
    if trigger in {"MAINTAINER", "FROM"}:
        _fail(node, f"{trigger} isn't allowed as an ONBUILD trigger")
    expression = re.sub(r"(?i)^\s*ONBUILD\s*", "", node.text)
    bodies = "".join(f"\n{heredoc.body}{heredoc.name}" for heredoc in node.heredocs)
    return kinds.OnBuild(text=node.text, where=node.where, expression=expression + bodies)


def _decode_healthcheck(node: ParsedLine) -> kinds.Instruction:
    """Decode `HEALTHCHECK NONE` or `HEALTHCHECK [flags] CMD command`.

    With NONE, `command` is None and flag values are ignored. Raises BadInstruction for any other
    form or an invalid flag.
    """
    flags = InstructionFlags(
        node, "interval", "timeout", "start-period", "start-interval", "retries"
    )
    _require_arguments(node)
    kind = node.words[0].upper()
    if kind == "NONE":
        if len(node.words) > 1:
            _fail(node, "HEALTHCHECK NONE takes no arguments")
        return kinds.HealthCheck(text=node.text, where=node.where, command=None)
    if kind != "CMD":
        _fail(node, f'Unknown type "{node.words[0]}" in HEALTHCHECK (try CMD)')
    if not any(node.words[1:]):
        _fail(node, "Missing command after HEALTHCHECK CMD")
    return kinds.HealthCheck(
        text=node.text,
        where=node.where,
        command=kinds.ProgramLine(node.words[1:], shell_form=not node.is_json),
        interval_ns=_parse_duration(node, flags, "interval"),
        timeout_ns=_parse_duration(node, flags, "timeout"),
        start_period_ns=_parse_duration(node, flags, "start-period"),
        start_interval_ns=_parse_duration(node, flags, "start-interval"),
        retries=_parse_retries(node, flags),
    )


def _parse_duration(node: ParsedLine, flags: InstructionFlags, name: str) -> int:
    """Parse the duration flag `name` to nanoseconds; return 0 if it is absent.

    Raises BadInstruction if the value is invalid, or is nonzero and below 1 ms.
    """
    text = flags.text(name)
    if not text:
        return 0
    try:
        duration_ns = parse_duration_ns(text)
    except ValueError as error:
        reason = str(error).replace("'", '"')
        raise BadInstruction(reason, node.where) from error
    if duration_ns and duration_ns < _MILLISECOND_NS:
        _fail(node, f'Interval "{name}" cannot be less than 1ms')
    return duration_ns


def _parse_retries(node: ParsedLine, flags: InstructionFlags) -> int:
    """Return `--retries`, or 0 if absent. Raises BadInstruction unless it is an integer >= 0."""
    text = flags.text("retries")
    if not text:
        return 0
    if not re.fullmatch(r"[+-]?\d+", text):
        _fail(node, f'strconv.ParseInt: parsing "{text}": invalid syntax')
    retries = int(text)
    if retries < 0:
        _fail(node, f"--retries cannot be negative ({retries})")
    return retries


_DECODERS: Mapping[str, Callable[[ParsedLine], kinds.Instruction]] = {
    "ADD": _decode_copy,
    "ARG": _decode_arg,
    "CMD": _decode_cmd,
    "COPY": _decode_copy,
    "ENTRYPOINT": _decode_entrypoint,
    "ENV": _decode_env,
    "EXPOSE": _decode_expose,
    "FROM": _decode_from,
    "HEALTHCHECK": _decode_healthcheck,
    "LABEL": _decode_label,
    "MAINTAINER": _decode_maintainer,
    "ONBUILD": _decode_onbuild,
    "RUN": _decode_run,
    "SHELL": _decode_shell,
    "STOPSIGNAL": _decode_stop_signal,
    "USER": _decode_user,
    "VOLUME": _decode_volume,
    "WORKDIR": _decode_workdir,
}


def _list_copy_sources(node: ParsedLine) -> tuple[str, ...]:
    """Return the sources of a COPY or ADD, with `<< NAME` as one source."""
    openings = {heredoc.word for heredoc in node.heredocs}
    sources: list[str] = []
    for word in node.words[:-1]:
        if sources and f"{sources[-1]} {word}" in openings:
            sources[-1] += f" {word}"
        else:
            sources.append(word)
    return tuple(sources)
