import socket

import pytest

from sampan.linux.net.netlink import MAX_DUMP_ATTEMPTS, query_socket
from sampan.linux.net.rtmessages import DONE, DUMP_INTERRUPTED, Request, get_links


@pytest.mark.parametrize(
    ("changes", "taken"), [(0, 0), (2, 2), (MAX_DUMP_ATTEMPTS, MAX_DUMP_ATTEMPTS - 1)]
)
def test_an_interrupted_dump_is_repeated(changes, taken):
    ours, kernel = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    with ours, kernel:
        for number in range(changes + 1):
            entry = Request(16, DUMP_INTERRUPTED * (number < changes), number.to_bytes(4))
            kernel.send(entry.pack(7) + Request(DONE, 0, bytes(4)).pack(7))
        assert query_socket(ours, get_links(), 7) == [taken.to_bytes(4)]
