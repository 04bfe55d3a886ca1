"""An engine behind `ssh://`: on a machine that has only Sampan, asked by sampan and by docker."""

import os
import subprocess

import pytest

from integration.harness import SAMPAN, docker_cli
from integration.hub.sshd import Sshd
from support.programs import program


@pytest.fixture
def there(engine, tmp_path):
    """`there("docker", "ps")`: a client here that reaches the engine by ssh and in no other way."""
    key = tmp_path / "key"
    far = tmp_path / "far"
    near = tmp_path / "near"
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
    for folder, name in ((far, "sampan"), (far, "docker"), (near, "sampan")):
        folder.mkdir(exist_ok=True)
        (folder / name).symlink_to(SAMPAN)
    (near / "docker").symlink_to(docker_cli())
    options = f"-i {key} -o StrictHostKeyChecking=no -o UserKnownHostsFile={tmp_path}/known"
    (near / "ssh").write_text(f'#!/bin/sh\nexec {program("ssh")} {options} "$@"\n')
    (near / "ssh").chmod(0o755)
    setting = f"PATH={far}:/usr/bin:/bin DOCKER_HOST={engine.host}"
    with Sshd(tmp_path / "sshd", SetEnv=setting) as sshd:
        sshd.allow(key.with_suffix(".pub").read_text())
        host = sshd.url("").rstrip("/")

        def run(client, *words, stdin="", host=host):
            environment = {"PATH": f"{near}:{os.environ['PATH']}", "DOCKER_HOST": host}
            environment["DOCKER_CONFIG"] = str(tmp_path)
            options = {"input": stdin, "capture_output": True, "text": True, "timeout": 60}
            return subprocess.run([near / client, *words], env=environment, check=False, **options)

        run.host = host
        yield run


@pytest.mark.parametrize("client", ["sampan", "docker"])
def test_containers_run_with_their_input_and_status(there, client):
    done = there(client, "run", "--rm", "-i", "busybox", "sh", "-c", "cat; exit 3", stdin="by ssh")
    assert (done.returncode, done.stdout) == (3, "by ssh"), done.stderr


def test_the_socket_path_can_be_set_and_a_wrong_key_is_reported(engine, there, tmp_path):
    path = engine.host.removeprefix("unix://")
    named = there("sampan", "version", "-f", "{{.Server.Version}}", host=there.host + path)
    assert (named.returncode, named.stderr) == (0, "")
    (tmp_path / "sshd/authorized_keys").write_text("")
    refused = there("sampan", "ps")
    assert refused.returncode == 1
    assert "Permission denied (publickey)" in refused.stderr
    assert "ssh exited with status 255" in refused.stderr
