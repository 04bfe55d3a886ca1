"""Other programs of the host read the files of a step: backup, virus scanner, updatedb."""

from integration.killing import wait_until

DOCKERFILE = (
    "FROM busybox\nRUN mkdir /read && until [ -e /read/go ]; do usleep 20000; done\n"
    "COPY Dockerfile /copied\n"
)


def test_a_file_that_the_host_holds_open_doesnt_end_the_build(engine, context):
    (context / "Dockerfile").write_text(DOCKERFILE)
    client = engine.client("build", "-t", "t-held", context)
    scratch = engine.home / "data" / "tmp"
    wait_until(lambda: list(scratch.glob("build-*/rootfs-*/read")), "the step doesn't run")
    found = list(scratch.glob("build-*/rootfs-*/read"))
    with (found[0].parent / "bin" / "busybox").open("rb"):
        (found[0] / "go").touch()
        assert client.wait(60) == 0
    assert "go" in engine.docker("run", "--rm", "t-held", "ls", "/read").stdout
