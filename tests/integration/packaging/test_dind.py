"""What the image of an engine in a container starts, without the image."""

import os
import subprocess

import pytest

from integration.harness import ROOT

ENTRYPOINT = ROOT / "packaging" / "dind" / "entrypoint"


@pytest.fixture
def programs(tmp_path):
    """Instead of what the entry point becomes in the end: one that says its words."""
    folder = tmp_path / "bin"
    folder.mkdir()
    (folder / "tini").write_text('#!/bin/sh\nprintf "%s\\n" "$@"\n')
    (folder / "tini").chmod(0o755)
    return folder


def start(programs, *words, certificates):
    """With a cgroup file system of its own, which is empty."""
    hidden = 'mount -t tmpfs none /sys/fs/cgroup && exec "$@"'
    done = subprocess.run(
        ["unshare", "-m", "sh", "-c", hidden, "sh", ENTRYPOINT, *words],
        env={"PATH": f"{programs}:{os.environ['PATH']}", "DOCKER_TLS_CERTDIR": certificates},
        capture_output=True,
        text=True,
        timeout=25,
        check=True,
    )
    return done.stdout.splitlines()


def test_tls_is_on_and_clients_find_what_they_need(programs, tmp_path):
    folder = tmp_path / "certs"
    words = start(programs, "--label", "a=b", certificates=str(folder))
    assert words[:3] == ["--", "sampan", "daemon"]
    assert words[-2:] == ["--label", "a=b"]
    assert {"tcp://0.0.0.0:2376", "--tlsverify"} <= set(words)
    for side, purpose in (("client", "sslclient"), ("server", "sslserver")):
        checked = ["openssl", "verify", "-x509_strict", "-purpose", purpose, "-CAfile"]
        files = [folder / "client/ca.pem", folder / side / "cert.pem"]
        subprocess.run([*checked, *files], check=True, capture_output=True)
    assert not (folder / "ca").stat().st_mode & 0o077
    client = (folder / "client/cert.pem").read_bytes()
    start(programs, "dockerd", certificates=str(folder))
    assert (folder / "client/cert.pem").read_bytes() == client, "a restart changes no client's"


def test_without_a_directory_for_certificates_there_is_no_tls(programs):
    words = start(programs, certificates="")
    assert "tcp://0.0.0.0:2375" in words
    assert "--tlsverify" not in words


def test_another_program_is_just_run(programs):
    assert start(programs, "echo", "hello", certificates="") == ["hello"]
