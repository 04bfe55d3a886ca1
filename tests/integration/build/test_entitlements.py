"""Privileged steps: with the daemon's leave and the client's."""

import json

import pytest

from integration.harness import Engine

PRIVILEGED = """\
FROM busybox
RUN mkdir /at && ! mount -t tmpfs none /at
RUN --security=insecure mount -t tmpfs none /at && grep -c ' /at tmpfs ' /proc/mounts > /out \\
    && ls /dev/loop-control /dev/fuse >> /out
RUN ! mount -t tmpfs none /at
"""


@pytest.fixture
def permissive(tmp_path):
    """An engine whose builds may be privileged."""
    config = tmp_path / "daemon.json"
    config.write_text(json.dumps({"builder": {"entitlements": {"security-insecure": True}}}))
    engine = Engine("--config-file", str(config))
    engine.start()
    engine.import_busybox()
    yield engine
    engine.destroy()
    engine.check_nothing_is_left()


def test_a_privileged_step_needs_the_leave_of_both(permissive, context):
    (context / "Dockerfile").write_text(PRIVILEGED)
    refused = permissive.sampan("build", str(context), check=False)
    assert "security.insecure is not allowed" in refused.stderr
    permissive.sampan("build", "--allow", "security.insecure", "-t", "t-priv", str(context))
    shown = permissive.docker("run", "--rm", "t-priv", "cat", "/out").stdout
    assert shown == "1\n/dev/fuse\n/dev/loop-control\n"


def test_without_the_daemons_leave_nothing_can_be_granted(buildkit):
    refused = buildkit(PRIVILEGED, "--allow", "security.insecure", check=False)
    assert "security.insecure is not allowed by build daemon configuration" in refused.stderr
    assert "unknown entitlement x" in buildkit(PRIVILEGED, "--allow", "x", check=False).stderr
