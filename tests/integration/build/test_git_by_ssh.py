"""Repositories by ssh: with the agent that the client lends, never with keys of the engine's."""

import os
import subprocess
from contextlib import contextmanager

from integration.build.repositories import run_git
from integration.harness import eventually
from integration.hub.sshd import Sshd


@contextmanager
def agent_with(key, folder):
    socket = folder / "agent"
    agent = subprocess.Popen(["ssh-agent", "-D", "-a", socket], stdout=subprocess.DEVNULL)
    try:
        eventually(socket.exists)
        environment = {**os.environ, "SSH_AUTH_SOCK": str(socket)}
        subprocess.run(["ssh-add", "-q", key], env=environment, check=True)
        yield str(socket)
    finally:
        agent.terminate()
        agent.wait()


def test_a_repository_is_cloned_over_ssh_with_a_forwarded_agent(engine, put, shown, tmp_path):
    work = put("FROM busybox\nCOPY word /word\n", {"word": "by ssh\n"})
    key = tmp_path / "key"
    run_git("git init -q -b main; git add .; git commit -qm m", work)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    with Sshd(tmp_path / "sshd") as sshd, agent_with(key, tmp_path) as agent:
        sshd.allow(key.with_suffix(".pub").read_text())
        url = sshd.url(work / ".git")
        engine.sampan("build", "--ssh", f"default={agent}", "-t", "t-ssh", url)
        refused = engine.sampan("build", "--progress", "plain", url, check=False)
    assert shown("t-ssh", "cat /word") == "by ssh\n"
    assert 'no SSH key "default" forwarded from the client' in refused.stderr
