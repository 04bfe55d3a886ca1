import socket
import ssl
from contextlib import ExitStack, closing

import pytest

from sampan.logs import sender
from sampan.logs.destinations import HttpDestination
from unit.logs.receivers import Pipeline, make_certificate


@pytest.fixture
def stack():
    with ExitStack() as exit_stack:
        yield exit_stack


@pytest.fixture
def start(tmp_path, monkeypatch, stack):
    """Start a monitor's queue and a sender, for a driver and its options."""
    monkeypatch.setattr(sender, "TICK_S", 0.01)
    monkeypatch.setattr(sender, "SHUTDOWN_GRACE_S", 0.01)
    monkeypatch.setattr(sender, "MIN_FREE_BYTES", 0)
    monkeypatch.setattr(HttpDestination, "retry_delays_s", (0.02, 0.02))
    return lambda *args, **options: stack.enter_context(
        closing(Pipeline(tmp_path / "queues", *args, **options))
    )


@pytest.fixture
def datagrams(stack):
    """Bind a socket at a path, or for UDP."""

    def bind(path=None):
        family = socket.AF_UNIX if path else socket.AF_INET
        receiver = stack.enter_context(socket.socket(family, socket.SOCK_DGRAM))
        receiver.bind(str(path) if path else ("127.0.0.1", 0))
        receiver.settimeout(20)
        return receiver

    return bind


@pytest.fixture(scope="session")
def certificate(tmp_path_factory):
    """The path of a certificate for localhost, and a server's context with it."""
    folder = make_certificate(tmp_path_factory.mktemp("tls"))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "cert", folder / "key")
    return str(folder / "cert"), context
