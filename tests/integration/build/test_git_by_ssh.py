"""Repositories by ssh: with the agent that the client lends, never with keys of the engine's."""

import os
import subprocess
from contextlib import contextmanager

from integration.build.test_git_sources import commit, git
from integration.hub.sshd import Sshd


@contextmanager
def agent_with(key, folder):
    socket = folder / "agent"
    agent = subprocess.Popen(["ssh-agent", "-D", "-a", socket], stdout=subprocess.DEVNULL)
    try:
        while not socket.exists():
            assert agent.poll() is None
        environment = {**os.environ, "SSH_AUTH_SOCK": str(socket)}
        subprocess.run(["ssh-add", "-q", key], env=environment, check=True)
        yield str(socket)
    finally:
        agent.terminate()
        agent.wait()


def test_a_repository_by_ssh_with_a_lent_agent(engine, tmp_path):
    work, key = tmp_path / "work", tmp_path / "key"
    work.mkdir()
    git(work, "init", "-q", "-b", "main")
    commit(work, {"Dockerfile": "FROM busybox\nCOPY word /word\n", "word": "by ssh\n"})
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    with Sshd(tmp_path / "sshd") as sshd, agent_with(key, tmp_path) as agent:
        sshd.allow(key.with_suffix(".pub").read_text())
        url = sshd.url(work / ".git")
        done = engine.sampan("build", "--ssh", f"default={agent}", "-t", "t-ssh", url, check=False)
        assert done.returncode == 0, done.stderr
        refused = engine.sampan("build", "--progress", "plain", url, check=False)
    assert engine.docker("run", "--rm", "t-ssh", "cat", "/word").stdout == "by ssh\n"
    assert 'no SSH key "default" forwarded from the client' in refused.stderr
