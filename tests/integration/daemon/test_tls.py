"""The API over TLS with client certificates, through the real docker CLI and our own."""

import os
import socket
import ssl
import subprocess
from pathlib import Path

import pytest
import trustme

from integration.harness import BUSYBOX, SAMPAN, Engine, docker_cli
from support.ports import find_free_port

MEGABYTE = 1 << 20


class Guarded:
    """A daemon that listens on its unix socket and, with TLS, on a port of 127.0.0.1."""

    def __init__(self, folder):
        self.folder = folder
        self.environment = {"HOME": str(folder), "PATH": os.environ["PATH"]}
        authority = trustme.CA()
        stranger = trustme.CA()
        authority.cert_pem.write_to_path(folder / "ca.pem")
        self.authority = authority
        self.keep("server", authority.issue_cert("127.0.0.1"))
        self.keep("client", authority.issue_cert("client.example"))
        self.keep("stranger", stranger.issue_cert("client.example"))
        self.port = find_free_port()
        self.engine = Engine(*self.flags("server"))

    def keep(self, name, issued):
        issued.cert_chain_pems[0].write_to_path(self.folder / f"{name}.pem")
        issued.private_key_pem.write_to_path(self.folder / f"{name}.key")

    def flags(self, certificate="client"):
        files = {"cacert": "ca.pem", "cert": f"{certificate}.pem", "key": f"{certificate}.key"}
        named = [f"--tls{flag}={self.folder / file}" for flag, file in files.items()]
        return ["--tlsverify", *named, "-H", f"tcp://127.0.0.1:{self.port}"]

    def attach(self, program, *words):
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
        argv = [program, *self.flags(), "attach", *words]
        return subprocess.Popen(argv, env=self.environment, **pipes)

    def run(self, program, *words, certificate="client", flags=None, stdin=b"", check=True):
        argv = [program, *(flags or self.flags(certificate)), *words]
        options = {"capture_output": True, "timeout": 25, "env": self.environment}
        done = subprocess.run(argv, input=stdin, check=False, **options)
        assert not check or done.returncode == 0, done.stderr.decode()
        return done


@pytest.fixture(scope="module")
def guarded(tmp_path_factory):
    guarded = Guarded(tmp_path_factory.mktemp("certificates"))
    with guarded.engine.running():
        yield guarded


@pytest.fixture(params=["docker", "sampan"])
def program(request):
    return docker_cli() if request.param == "docker" else SAMPAN


@pytest.mark.parametrize("certificate", ["stranger", None])
def test_a_client_without_a_trusted_certificate_is_rejected(guarded, program, certificate):
    flags = [flag for flag in guarded.flags(certificate) if "/None." not in flag]
    done = guarded.run(program, "ps", flags=flags, check=False)
    assert done.returncode != 0
    assert b"certificate" in done.stderr or b"alert" in done.stderr.lower()


def test_a_plain_http_client_gets_a_tls_hint(guarded):
    done = guarded.run(docker_cli(), "ps", flags=guarded.flags()[-2:], check=False)
    assert done.returncode == 1
    assert b"Client sent an HTTP request to an HTTPS server" in done.stderr


def test_end_of_stdin_leaves_the_output_open(guarded, program):
    data = os.urandom(3 * MEGABYTE).hex().encode()
    script = "cat > /tmp/all; sleep 0.3; cat /tmp/all; echo late >&2; exit 7"
    words = ("run", "--rm", "-i", BUSYBOX, "sh", "-c", script)
    done = guarded.run(program, *words, stdin=data, check=False)
    assert (done.returncode, done.stderr) == (7, b"late\n")
    assert done.stdout == data


def test_streams_are_full_duplex(guarded, program):
    data = os.urandom(8 * MEGABYTE)
    done = guarded.run(program, "run", "--rm", "-i", BUSYBOX, "cat", stdin=data)
    assert done.stdout == data


def test_exec_and_attach(guarded, program):
    name = f"tls-{Path(program).name}"
    guarded.run(program, "run", "-di", "--name", name, BUSYBOX, "sh", "-c", "cat; sleep 60")
    done = guarded.run(program, "exec", "-i", name, "sh", "-c", "cat; exit 3", stdin=b"x", check=0)
    assert (done.returncode, done.stdout) == (3, b"x")
    with guarded.attach(program, "--sig-proxy=false", name) as attached:
        attached.stdin.write(b"line\n")
        assert attached.stdout.readline() == b"line\n"
        guarded.run(program, "rm", "-f", name)
        assert attached.stdout.read() == b""


def test_large_uploads_and_downloads(guarded, program):
    exported = guarded.run(program, "save", BUSYBOX).stdout
    assert len(exported) > MEGABYTE
    assert b"Loaded image" in guarded.run(program, "load", stdin=exported).stdout


def test_logs_follow_until_the_end(guarded, program):
    words = ("run", "-d", BUSYBOX, "sh", "-c", "seq 20000; sleep 0.5; echo end")
    name = guarded.run(program, *words).stdout.decode().strip()
    lines = guarded.run(program, "logs", "-f", name).stdout.split()
    assert (len(lines), lines[-1]) == (20001, b"end")


def test_client_that_dies_ends_its_session(guarded):
    name = "tls-left"
    guarded.run(docker_cli(), "run", "-di", "--name", name, BUSYBOX, "cat")
    with guarded.attach(docker_cli(), name) as client:
        client.stdin.write(b"a\n")
        assert client.stdout.readline() == b"a\n"
        client.kill()
    state = guarded.run(docker_cli(), "inspect", "--format", "{{.State.Status}}", name).stdout
    assert state == b"running\n"
    guarded.run(docker_cli(), "rm", "-f", name)


def _connect(guarded):
    plain = socket.create_connection(("127.0.0.1", guarded.port), timeout=10)
    context = ssl.create_default_context(cafile=str(guarded.folder / "ca.pem"))
    context.load_cert_chain(guarded.folder / "client.pem", guarded.folder / "client.key")
    return context.wrap_socket(plain, server_hostname="127.0.0.1")


def _ping(secured):
    secured.sendall(b"GET /_ping HTTP/1.1\r\nHost: x\r\n\r\n")
    answer = b""
    while not answer.endswith(b"OK"):
        piece = secured.recv(4096)
        assert piece, answer
        answer += piece


def _served_certificate(guarded):
    with _connect(guarded) as secured:
        return secured.getpeercert(binary_form=True)


def test_certificates_are_read_again_on_sighup(guarded, program):
    """A renewed one counts for new connections; an unusable one changes nothing."""
    first = _served_certificate(guarded)
    with _connect(guarded) as old_connection:
        _ping(old_connection)
        guarded.keep("server", guarded.authority.issue_cert("127.0.0.1"))
        guarded.engine.reload()
        second = _served_certificate(guarded)
        assert second != first
        _ping(old_connection)
    (guarded.folder / "server.key").write_text("rubbish")
    guarded.engine.reload("reload refused")
    assert _served_certificate(guarded) == second
    other = trustme.CA()  # clients of a new authority instead of the old one's
    guarded.keep("server", guarded.authority.issue_cert("127.0.0.1"))
    guarded.keep("renewed", other.issue_cert("client.example"))
    old = (guarded.folder / "ca.pem").read_bytes()
    try:
        other.cert_pem.write_to_path(str(guarded.folder / "ca.pem"))
        guarded.engine.reload()
        (guarded.folder / "ca.pem").write_bytes(old)  # for the client's check of the server
        guarded.run(program, "ps", certificate="renewed")
        assert guarded.run(program, "ps", check=False).returncode != 0
    finally:
        (guarded.folder / "ca.pem").write_bytes(old)
        guarded.engine.reload()
    guarded.run(program, "ps")
