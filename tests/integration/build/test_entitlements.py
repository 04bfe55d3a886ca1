"""Privileged steps: with the daemon's leave and the client's."""

from integration.harness import running_engine

PRIVILEGED = """\
FROM busybox
RUN mkdir /at && ! mount -t tmpfs none /at
RUN --security=insecure mount -t tmpfs none /at && grep -c ' /at tmpfs ' /proc/mounts > /out \\
    && ls /dev/loop-control /dev/fuse >> /out
RUN ! mount -t tmpfs none /at
"""


def test_a_privileged_step_needs_the_entitlement_from_daemon_and_client(buildkit, shown, tmp_path):
    config = tmp_path / "daemon.json"
    config.write_text('{"builder": {"entitlements": {"security-insecure": true}}}')
    with running_engine("--config-file", str(config)) as permissive:
        refused = buildkit(PRIVILEGED, on=permissive, check=False)
        assert "security.insecure is not allowed" in refused.stderr
        buildkit(PRIVILEGED, "--allow", "security.insecure", "-t", "t-priv", on=permissive)
        assert shown("t-priv", "cat /out", on=permissive) == "1\n/dev/fuse\n/dev/loop-control\n"


def test_a_client_cannot_grant_entitlements_that_the_daemon_does_not_allow(buildkit):
    refused = buildkit(PRIVILEGED, "--allow", "security.insecure", check=False)
    assert "security.insecure is not allowed by build daemon configuration" in refused.stderr
    assert "unknown entitlement x" in buildkit(PRIVILEGED, "--allow", "x", check=False).stderr
