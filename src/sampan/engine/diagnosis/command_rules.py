"""Rules about the container's main process and the file that it runs. Pure."""

import posixpath
import re
import signal

from sampan.engine.containers.symptoms import SymptomKind
from sampan.engine.diagnosis.evidence import CommandFile, ContainerEvidence, Explanation
from sampan.oci.platform import host_platform
from sampan.wire.recorder.arguments import is_plain_program
from sampan.wire.recorder.commands import join_command

SHELLS = frozenset({"sh", "bash", "ash", "dash", "zsh"})
_EXEC_FAILURE_CODES = frozenset({126, 127})  # the exit codes of runtimes, shells and init programs


def _find_failed_command(evidence: ContainerEvidence) -> CommandFile | None:
    """Return the command's file evidence if the exit code is 126 or 127, else None."""
    return evidence.files.command if evidence.symptom.exit_code in _EXEC_FAILURE_CODES else None


def _find_unstarted_command(evidence: ContainerEvidence) -> CommandFile | None:
    """Return the command's file evidence, unless the final log message shows that it has run.

    A mounted script can be edited while it runs, and some runtimes exit with 1 after a failed exec.
    """
    has_run = evidence.final_message and not re.search(r"\bexec\b", evidence.final_message)
    return None if has_run else evidence.files.command


def _format_file_fix(program: str, command: CommandFile) -> str:
    """Return advice to run `program` on the host or source copy of the command's file."""
    if command.mount:
        source = command.mount.source + command.path.removeprefix(command.mount.destination)
        return f"run `{program} {join_command([source])}` on the host"
    name = join_command([posixpath.basename(command.path)])
    return f"run `{program} {name}` in your source directory, and rebuild the image"


def explain_misplaced_option(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a command that was not found and begins with "-"; else return None."""
    command = _find_failed_command(evidence)
    if not command or command.path or not command.name.startswith("-"):
        return None
    return Explanation(
        "the command begins with an option, because all words after the image name are the command",
        "put the options of `run` before the image name, or name the program before its options",
    )


def explain_hidden_file(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a failed command whose file in the image is hidden by a mount; else return None."""
    command = _find_failed_command(evidence)
    if not (command and command.mount and command.hidden_path):
        return None
    mount = command.mount
    source = f"volume {mount.name}" if mount.name else mount.source
    return Explanation(
        f"the mount at {mount.destination} hides the image's {command.hidden_path}, "
        f"and {source} does not have that file",
        f"mount {source} at another path, such as a subdirectory, or correct the mount's source",
    )


def explain_missing_shell(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a command that is a shell which the image does not have; else return None.

    The fix is /bin/sh if that exists, exec form for a failed start with `-c`, or `sampan debug`.
    """
    command = _find_failed_command(evidence)
    if not command or command.path or posixpath.basename(command.name) not in SHELLS:
        return None
    if not is_plain_program(command.name):  # a whole command line that ends with a shell
        return None
    if evidence.files.has_shell:
        return Explanation(f"the image does not have {command.name}", "use /bin/sh instead")
    container = evidence.container
    debug = join_command(["sampan", "debug", container.display_name])
    fix = f"`{debug}` opens a shell with its own tools"
    if evidence.symptom.kind is SymptomKind.START_FAILED:
        if "-c" in container.argv:
            fix = 'write the command in exec form, as in `CMD ["/app"]`'
        elif container.auto_remove:
            fix = "run it without --rm, and open a shell with `sampan debug CONTAINER`"
    return Explanation("the image has no shell", fix)


def explain_not_executable(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a failed command whose file exists without execute permission; else return None."""
    command = _find_failed_command(evidence)
    if not command or not command.path or command.is_executable:
        return None
    return Explanation(f"{command.path} is not executable", _format_file_fix("chmod +x", command))


def explain_line_endings(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a missing interpreter whose `#!` line ends in CRLF; else return None."""
    command = _find_unstarted_command(evidence)
    if not (command and command.is_interpreter_missing and command.interpreter.endswith("\r")):
        return None
    return Explanation(
        f"{command.path} has Windows line endings (CRLF)",
        _format_file_fix(r"perl -pi -e 's/\r$//'", command),
    )


def explain_missing_interpreter(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a missing `#!` interpreter or ELF interpreter; else return None."""
    command = _find_unstarted_command(evidence)
    if command and command.missing_loader and not command.is_foreign:
        return Explanation(
            f"{command.path} needs the ELF interpreter {command.missing_loader}, "
            "which the container does not have",
            "link the program statically, or use a base image with the C library it was built for",
        )
    if not (command and command.is_interpreter_missing):
        return None
    return Explanation(
        f"{command.path} needs the interpreter {command.interpreter}, "
        "which the container does not have",
        "install the interpreter in the image, or change the script's first line (#!)",
    )


def explain_architecture(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a foreign executable in an image of an unrunnable platform; else return None."""
    command = _find_unstarted_command(evidence)
    # Some images are labeled with the wrong platform, but still run.
    if not (evidence.unrunnable_platform and command and command.is_foreign):
        return None
    return Explanation(
        f"the image is built for {evidence.unrunnable_platform}, which this machine cannot run",
        f"build or pull the image with `--platform {host_platform()}`, "
        "or install emulators with `sampan setup --install --all`",
    )


def explain_ignored_signal(evidence: ContainerEvidence) -> Explanation | None:
    """Explain a PID 1 that has no handler for its stop signal, SIGTERM; else return None."""
    if not evidence.ignores_stop_signal or evidence.symptom.stop_signal != signal.SIGTERM:
        return None
    init = "`init: true`" if evidence.container.project else "`--init`"
    return Explanation(
        "the main process (PID 1) has no handler for SIGTERM, so it ignored the signal",
        f"start the program with `exec` if a shell script runs it, handle SIGTERM, or add {init}",
    )
