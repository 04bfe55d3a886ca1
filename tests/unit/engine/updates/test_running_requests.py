import socket
from contextlib import ExitStack

import pytest

from sampan.engine.updates.running_requests import (
    has_client_resumed,
    is_websocket_frame,
    may_carry_request,
)
from sampan.linux.net.tcpdiag import TcpConnection, list_established


def connection(received_bytes, sent_bytes, *, send_idle_s=0.0, is_response_due=False):
    traffic = {
        "send_idle_s": send_idle_s,
        "sent_bytes": sent_bytes,
        "received_bytes": received_bytes,
    }
    return TcpConnection(80, None, 5000, 0, 0, b"", is_response_due=is_response_due, **traffic)


def test_a_request_that_follows_the_handshake_at_once_awaits_its_answer():
    with socket.create_server(("127.0.0.1", 0)) as server, ExitStack() as stack:
        for _ in range(20):
            client = stack.enter_context(socket.create_connection(server.getsockname()))
            client.sendall(b"POST /pay HTTP/1.1\r\n\r\n")
            assert stack.enter_context(server.accept()[0]).recv(99)
        connections = list_established(local_port=server.getsockname()[1])
    assert [(seen.is_response_due, seen.send_idle_s) for seen in connections] == [(True, 0)] * 20


@pytest.mark.parametrize(
    ("seen", "direct", "proxied"),
    [
        (connection(0, 0), False, False),  # opened in advance
        (connection(90, 0, is_response_due=True), True, True),
        (connection(9000, 25, is_response_due=True), True, True),  # an upload after 100 Continue
        (connection(90, 9000, send_idle_s=0.5), True, True),  # a download
        (connection(90, 9000, send_idle_s=5), False, False),  # kept, and idle
        (connection(180, 9000, is_response_due=True), True, False),  # a second request, or a pong
    ],
)
def test_the_counters_show_which_connections_may_carry_a_request(seen, direct, proxied):
    assert may_carry_request(seen, is_proxied=False) is direct
    assert may_carry_request(seen, is_proxied=True) is proxied


def test_only_data_after_an_answer_ends_the_wait_for_a_connection():
    asking = connection(90, 500, is_response_due=True)
    assert has_client_resumed(connection(90, 500), connection(99, 600))
    assert has_client_resumed(asking, connection(99, 600, is_response_due=True))
    assert not has_client_resumed(asking, connection(9000, 500, is_response_due=True))  # an upload
    assert not has_client_resumed(asking, connection(9000, 600))  # its end, and its answer


def test_a_websocket_frame_is_known_by_its_length():
    assert is_websocket_frame(b"\x81\x02hi", 4)
    assert is_websocket_frame(b"\x8a\x80\0\0\0\0", 6)
    assert is_websocket_frame(b"\x82\x7e\x01\x00", 260)
    assert not is_websocket_frame(b"\x89PNG", 1448)
    assert not is_websocket_frame(b"", 0)
