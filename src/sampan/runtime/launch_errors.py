"""Translate OCI runtime errors into the messages and exit codes of Docker. Pure.

Clients match on runc's messages ("executable file not found in $PATH", "permission denied"), so
crun's messages are converted to them. The exit code is 127 if the command is not found, 126 if it
cannot be invoked, and 128 otherwise.
"""

import errno
import os
import re

from sampan.runtime.task_spec import LaunchFailed

_NOT_FOUND_PATTERN = re.compile(
    r"executable file `(?P<name>[^`]*)` not found|cannot find `` in \$PATH",  # crun 1.21: no name
    re.DOTALL,
)
_NOT_EXECUTABLE_PATTERN = re.compile(
    r"open executable: (Permission denied|Operation not permitted)"
    r"|the path `[^`]*` (exists but it is not executable|is not a regular file)"  # crun 1.21
)
_CHDIR_PATTERN = re.compile(r"chdir (to )?`(?P<path>[^`]*)`: (?P<why>.*)")
_COLOR_CODE_PATTERN = re.compile(r"\x1b\[[\d;]*m")
_TIMESTAMP_PATTERN = re.compile(r"^[\d-]+T[\d:.]+Z: ")
_RUNC_PREFIX = re.compile(
    r"^(runc (create|exec) failed|exec failed): (unable to start container process: )?"
)
# Go prints errno messages in lowercase, and the docker CLI derives its exit status from them.
_ERRNO_PATTERN = re.compile(
    "|".join({re.escape(os.strerror(number)) for number in errno.errorcode})
)
_NOT_FOUND_PHRASES = ("executable file not found", "no such file or directory", "not a directory")
_NOT_A_DIRECTORY_HINT = (
    "Are you trying to mount a directory onto a file (or vice-versa)? Check if the specified host "
    "path exists and is the expected type"
)


def extract_cause(text: str, command: str) -> str:
    """Return the last line of the runtime's error output, in runc's wording.

    Colors, timestamps and runc's prefixes are removed. Empty output gives "unknown failure".
    """
    last_line = text.strip().splitlines()[-1].strip() if text.strip() else "unknown failure"
    # On a terminal, crun adds colors and a timestamp.
    last_line = _TIMESTAMP_PATTERN.sub("", _COLOR_CODE_PATTERN.sub("", last_line))
    if match := _NOT_FOUND_PATTERN.search(last_line):
        name = match["name"] or ""
        if "/" in name:
            return f'exec: "{name}": stat {name}: no such file or directory'
        return f'exec: "{name}": executable file not found in $PATH'
    if _NOT_EXECUTABLE_PATTERN.search(last_line):
        if not command:  # crun 1.8 resolves an empty command to a $PATH directory
            return 'exec: "": executable file not found in $PATH'
        return f'exec: "{command}": permission denied'
    cause = _RUNC_PREFIX.sub("", _ERRNO_PATTERN.sub(lambda match: match[0].lower(), last_line))
    return _CHDIR_PATTERN.sub(
        r'chdir to cwd ("\g<path>") set in config.json failed: \g<why>', cause
    )


def choose_exit_code(cause: str) -> int:
    """Return 126 if the command can't be executed, 127 if it is missing, else 128."""
    lowered = cause.lower()
    if "permission denied" in lowered or "is a directory" in lowered:
        return 126
    if any(phrase in lowered for phrase in _NOT_FOUND_PHRASES):
        return 127
    return 128


def make_launch_error(
    text: str, *, runtime: str, command: str, operation: str = "create"
) -> LaunchFailed:
    """Return Docker's error for the runtime's output.

    `operation` is "create" or "exec". It carries the exit code. "Not a directory" gets Docker's
    hint about mounts.
    """
    cause = extract_cause(text, command)
    code = choose_exit_code(cause)
    if "not a directory" in cause.lower():
        cause = f"{cause}: {_NOT_A_DIRECTORY_HINT}"
    detail = f"unable to start container process: {cause}: unknown"
    if operation == "exec":
        return LaunchFailed(f"OCI runtime exec failed: exec failed: {detail}", code)
    return LaunchFailed(
        f"failed to create shim task: OCI runtime create failed: {runtime} create failed: {detail}",
        code,
    )
