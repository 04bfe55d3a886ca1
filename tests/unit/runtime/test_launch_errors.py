import pytest

from sampan.runtime.launch_errors import make_launch_error


@pytest.mark.parametrize(
    ("said", "command", "cause", "code"),
    [
        (
            "the path `/etc` is not a regular file: Operation not permitted",
            "/etc",
            'exec: "/etc": permission denied',
            126,
        ),
        (
            "executable file `x` not found in $PATH: No such file or directory",
            "x",
            'exec: "x": executable file not found in $PATH',
            127,
        ),
        (
            (
                "runc create failed: unable to start container process: "
                'exec: "x": executable file not found in $PATH'
            ),
            "x",
            'exec: "x": executable file not found in $PATH',
            127,
        ),
        (
            "cannot find `` in $PATH: No such file or directory",
            "",
            'exec: "": executable file not found in $PATH',
            127,
        ),
        (
            "open executable: Permission denied",
            "",
            'exec: "": executable file not found in $PATH',
            127,
        ),
        ("open executable: Permission denied", "/x", 'exec: "/x": permission denied', 126),
        (
            "the path `/x` exists but it is not executable: Operation not permitted",
            "/x",
            'exec: "/x": permission denied',
            126,
        ),
        (
            "mount `proc`: Operation not permitted",
            "x",
            "mount `proc`: operation not permitted",
            128,
        ),
        (
            "open /proc/sys/net/bogus: No such file or directory",
            "x",
            "open /proc/sys/net/bogus: no such file or directory",
            127,
        ),
        (
            "\x1b[1;31m2026-12-22T10:48:47.936933Z: chdir `/x`: No such file or directory\x1b[0m",
            "sh",
            'chdir to cwd ("/x") set in config.json failed: no such file or directory',
            127,
        ),
        (
            "chdir to `/x`: No such file or directory",  # crun 1.21
            "sh",
            'chdir to cwd ("/x") set in config.json failed: no such file or directory',
            127,
        ),
        ("", "x", "unknown failure", 128),
    ],
)
def test_causes_and_codes_are_dockers(said, command, cause, code):
    failure = make_launch_error(said, runtime="crun", command=command)
    assert failure.exit_code == code
    assert failure.message == (
        "failed to create shim task: OCI runtime create failed: crun create failed: "
        f"unable to start container process: {cause}: unknown"
    )


def test_a_file_onto_a_directory_gets_dockers_hint():
    said = "open `/rootfs/etc/hosts`: Not a directory"
    failure = make_launch_error(said, runtime="crun", command="x")
    assert failure.exit_code == 127
    assert "Are you trying to mount a directory onto a file" in failure.message
