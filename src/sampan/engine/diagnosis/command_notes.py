"""Notes about a container's command, health check and mounts. Pure.

Notes are stored, and restricted sockets can read them, so they never contain an argument or the
value of an environment variable.
"""

import posixpath
import re
from collections.abc import Iterator

from sampan.engine.containers.symptoms import SymptomKind
from sampan.engine.diagnosis.command_rules import SHELLS
from sampan.engine.diagnosis.environment import parse_environment
from sampan.engine.diagnosis.evidence import STARTUP_GRACE_S, ContainerEvidence
from sampan.wire.recorder.arguments import is_plain_program
from sampan.wire.recorder.records import EvidenceNote

_OPERATORS = frozenset({"&&", "||", "|", ">", ">>", "&"})
_INTERPRETERS = SHELLS | {"irb", "jshell", "node", "perl", "php", "python", "python3", "ruby"}
_VARIABLE = re.compile(r"\$\{?(\w+)")
_MAX_NAMES = 5


def _format_names(names: list[str]) -> str:
    more = f" and {len(names) - _MAX_NAMES} more" if names[_MAX_NAMES:] else ""
    return ", ".join(names[:_MAX_NAMES]) + more


def describe_arguments(evidence: ContainerEvidence) -> Iterator[EvidenceNote]:
    """Describe shell syntax that no shell has interpreted, and the reverse."""
    if evidence.dropped_operator:
        yield EvidenceNote(
            "arguments",
            "Compose runs a command without a shell, and dropped "
            f"`{evidence.dropped_operator}` and everything after it",
        )
    if evidence.is_running and not evidence.has_failed:
        return
    argv = evidence.container.argv
    if any(posixpath.basename(word) in SHELLS for word in argv):
        if any(re.match(r"\[\s*(['\"]).*\1\s*,|\[['\"]", word[:200]) for word in argv):
            text = "its command is not a valid JSON array, which needs double quotes"
            yield EvidenceNote("arguments", f"{text}, so it was passed to a shell as text")
        return
    environment = parse_environment(evidence.container.config.Env)
    variables = environment.keys() & _VARIABLE.findall(" ".join(argv))
    syntax = [f"`${name}`" for name in sorted(variables)]
    syntax += [f"`{operator}`" for operator in sorted(_OPERATORS.intersection(argv))]
    if syntax:
        text = f"its command has no shell, so the program received {_format_names(syntax)}"
        yield EvidenceNote("arguments", f"{text} as literal text")
    if " " in argv[0]:
        text = "the first element of its command contains spaces, and is used as one program name"
        yield EvidenceNote("arguments", text)


def describe_early_exit(evidence: ContainerEvidence) -> Iterator[EvidenceNote]:
    """Describe an immediate exit with status 0 of an apparent server or interactive program."""
    if evidence.symptom.kind is not SymptomKind.FINISHED or evidence.uptime_s >= STARTUP_GRACE_S:
        return
    container = evidence.container
    config = container.config
    if evidence.left_behind:
        programs = ", ".join(filter(is_plain_program, evidence.left_behind[:3])) or "a process"
        yield EvidenceNote(
            "exit",
            f"its main process exited right after the start and left {programs} in the "
            "background, which was killed with the container",
        )
    elif config.ExposedPorts or container.host.RestartPolicy.Name in {"always", "unless-stopped"}:
        yield EvidenceNote(
            "exit",
            "its main process exited right after the start, which stops the container and "
            "kills any process that runs in the background",
        )
        if config.Entrypoint and config.Cmd:
            text = "its command is only passed to the entrypoint as arguments"
            yield EvidenceNote("arguments", f"{text}; the entrypoint decides whether to run it")
    program, *arguments = config.Cmd or container.argv
    program = posixpath.basename(program)
    if program in _INTERPRETERS and not (arguments or config.OpenStdin or config.Tty):
        text = f"{program} without arguments reads its standard input, which was closed"
        yield EvidenceNote("stdin", text)


def describe_health_check(evidence: ContainerEvidence) -> Iterator[EvidenceNote]:
    """Describe why the program of a failing health check cannot be executed."""
    command = evidence.files.health_command
    if command is None:
        return
    if command.mount and command.hidden_path:
        problem = f"the mount at {command.mount.destination} hides"
    elif not command.path:
        problem = "the container does not have"
    elif not command.is_executable:
        problem = "is not executable"
    elif command.is_interpreter_missing:
        problem = f"needs the missing interpreter {command.interpreter!r}"
    else:
        return
    name = command.name if is_plain_program(command.name) else "a program"
    yield EvidenceNote("health-check", f"its health check runs {name}, which {problem}")


def describe_mounts(evidence: ContainerEvidence) -> Iterator[EvidenceNote]:
    """Describe the sources that the engine created, and the image's files that mounts hide."""
    files = evidence.files
    for mount in files.created_mounts:
        if evidence.has_failed or mount in files.hiding_mounts:
            yield EvidenceNote(
                "created-source",
                f"{mount.source} did not exist, so the engine created an empty directory "
                f"to mount at {mount.destination}",
            )
    for mount, names in files.hidden_names.items():
        if evidence.has_failed or mount in files.hiding_mounts:
            source = f"volume {mount.name}" if mount.name else mount.source
            yield EvidenceNote(
                "hidden-files",
                f"the mount at {mount.destination} hides the image's {_format_names(names)}, "
                f"which {source} does not have",
            )
