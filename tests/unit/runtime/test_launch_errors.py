import pytest

from sampan.runtime.launch_errors import make_launch_error

NOT_IN_PATH = 'exec: "{}": executable file not found in $PATH', 127
DENIED = 'exec: "{}": permission denied', 126
NO_FOLDER = 'chdir to cwd ("/x") set in config.json failed: no such file or directory', 127
BY_RUNC = "runc create failed: unable to start container process"
MOUNT_REFUSED = "mount `proc`: Operation not permitted"
MISSING = "No such file or directory"


@pytest.mark.parametrize(
    ("said", "command", "cause", "code"),
    [
        ("the path `/etc` is not a regular file: Operation not permitted", "/etc", *DENIED),
        ("open executable: Permission denied", "/x", *DENIED),
        ("the path `/x` exists but it is not executable: Operation not permitted", "/x", *DENIED),
        (f"executable file `x` not found in $PATH: {MISSING}", "x", *NOT_IN_PATH),
        (f'{BY_RUNC}: exec: "x": executable file not found in $PATH', "x", *NOT_IN_PATH),
        (f"cannot find `` in $PATH: {MISSING}", "", *NOT_IN_PATH),
        ("open executable: Permission denied", "", *NOT_IN_PATH),
        (f"\x1b[1;31m2026-12-22T10:48:47.936933Z: chdir `/x`: {MISSING}\x1b[0m", "sh", *NO_FOLDER),
        (f"chdir to `/x`: {MISSING}", "sh", *NO_FOLDER),  # crun 1.21
        (MOUNT_REFUSED, "x", MOUNT_REFUSED.lower(), 128),
        (f"open /proc/sys/net/x: {MISSING}", "x", f"open /proc/sys/net/x: {MISSING.lower()}", 127),
        ("", "x", "unknown failure", 128),
    ],
)
def test_causes_and_exit_codes_match_docker(said, command, cause, code):
    failure = make_launch_error(said, runtime="crun", command=command)
    assert failure.exit_code == code
    assert failure.message == (
        "failed to create shim task: OCI runtime create failed: crun create failed: "
        f"unable to start container process: {cause.format(command)}: unknown"
    )


def test_a_file_onto_a_directory_gets_dockers_hint():
    said = "open `/rootfs/etc/hosts`: Not a directory"
    failure = make_launch_error(said, runtime="crun", command="x")
    assert failure.exit_code == 127
    assert "Are you trying to mount a directory onto a file" in failure.message
