"""Calls of the real restic, Debian's and the newest: whole streams, time limits, plain errors."""

import hashlib
import signal
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from acceptance.public import needs_conda
from integration.backup.scenes import KEY, make_repository
from sampan.backup_worker import restic
from sampan.engine.backups.model import BackupSettings
from sampan.errors import Unavailable
from support.programs import CONDA, write_script


@pytest.fixture(params=["/usr/bin", pytest.param(CONDA, marks=needs_conda, id="conda")])
def open_repository(request, tmp_path, monkeypatch):
    assert Path(request.param, "restic").exists(), "run scripts/setup --tests"
    monkeypatch.setenv("PATH", str(request.param))

    def open_repository(repository, key=KEY):
        settings = BackupSettings(repository=str(repository), key=key)
        return restic.Restic(settings, tmp_path / "cache", "engine")

    return open_repository


@contextmanager
def serving(handler):
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"rest:http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()


def test_a_stream_loses_no_bytes_on_signals(open_repository, tmp_path):
    """A signal cuts a write to a pipe short, as a stop and a suspended machine do."""
    repository = open_repository(make_repository(tmp_path)[0])
    chunks = [bytes(range(256)) * 8192] * 5
    main = threading.get_ident()
    done = threading.Event()

    def interrupt():
        while not done.wait(0.001):
            signal.pthread_kill(main, signal.SIGUSR1)

    before = signal.signal(signal.SIGUSR1, lambda *_: None)
    (thread := threading.Thread(target=interrupt)).start()
    try:
        saved = repository.save_stream("file", chunks, ["test"])
    finally:
        done.set()
        thread.join()
        signal.signal(signal.SIGUSR1, before)
    stored = b"".join(repository.read_file(saved.snapshot, "file"))
    assert hashlib.sha256(stored).digest() == hashlib.sha256(b"".join(chunks)).digest()


def test_errors_have_readable_messages(open_repository, tmp_path):
    with pytest.raises(Unavailable) as raised:
        open_repository(make_repository(tmp_path)[0], "wrong").open_or_create()
    assert raised.value.message == "restic snapshots: wrong password or no key found"


def test_the_first_contact_has_a_time_limit(open_repository, monkeypatch):
    class Broken(BaseHTTPRequestHandler):
        def do_HEAD(self):
            released.wait()

    released = threading.Event()
    monkeypatch.setattr(restic, "_CONNECT_TIMEOUT_S", 1)
    with serving(Broken) as address, pytest.raises(Unavailable, match="didn't answer within 1 s"):
        open_repository(address).list_snapshots()
    released.set()


def test_a_new_bucket_is_made_before_it_is_read(open_repository):
    class Bucket(BaseHTTPRequestHandler):
        def answer(self, status, body=b""):
            self.send_response(status if written else 500)  # which restic 0.18 retries for long
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def do_HEAD(self):
            self.answer(404)

        def do_GET(self):
            self.answer(200, b"[]")

        def do_POST(self):
            self.rfile.read(int(self.headers.get("Content-Length", len("0\r\n\r\n"))))
            written.append(self.path)
            self.answer(200)

    written = []
    with serving(Bucket) as address:
        assert open_repository(address).open_or_create() == []
    assert written[-1] == "/config"


def test_the_user_learns_why_restic_waits(tmp_path, monkeypatch, capfdbinary):
    notice = "Stat(<config/>) returned error, retrying after 1s: no such bucket"
    monkeypatch.setenv(
        "PATH", str(write_script(tmp_path / "restic", f"echo '{notice}' >&2").parent)
    )
    restic.Restic(BackupSettings(), tmp_path, "engine").run("snapshots")
    assert f'{{"warning":"restic: {notice}"}}'.encode() in capfdbinary.readouterr().out
