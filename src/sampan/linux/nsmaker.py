"""A helper process inside a user namespace that creates network namespaces owned by it.

Run by userns.py as `python -I -S .../nsmaker.py CHANNEL [USERNS]`: the daemon has threads, and a
process with threads can't enter a user namespace. CHANNEL is one end of a socket pair, and USERNS
is the user namespace's descriptor; without it a new one is created. The first response confirms
that the process has entered it. After that, each byte requests a network namespace, and the
response carries its descriptor. A response of digits is an errno. The process exits with the
daemon.
"""

import os
import sys

# <linux/sched.h>
_NEWUSER = 0x10000000
_NEWNET = 0x40000000


def serve(channel_fd: int, userns: int | None) -> None:
    """Enter `userns` or a new user namespace, and send a new network namespace per request.

    First sends "ready", or an errno and returns. A failed request gets an errno; EOF ends the loop.
    """
    import ctypes
    import socket

    libc = ctypes.CDLL(None, use_errno=True)
    channel = socket.socket(fileno=channel_fd)

    def encode_errno(result: int) -> bytes:
        return str(ctypes.get_errno()).encode() if result else b""

    status = libc.unshare(_NEWUSER) if userns is None else libc.setns(userns, _NEWUSER)
    failure = encode_errno(status) or encode_errno(libc.unshare(_NEWNET))
    channel.send(failure or b"ready")
    idle_netns = os.open("/proc/self/ns/net", os.O_RDONLY)
    while not failure and channel.recv(1):
        if error := encode_errno(libc.unshare(_NEWNET)):
            channel.send(error)
            continue
        netns = os.open("/proc/self/ns/net", os.O_RDONLY)
        libc.setns(idle_netns, _NEWNET)  # don't keep the new namespace alive
        socket.send_fds(channel, [b"made"], [netns])
        os.close(netns)


if __name__ == "__main__":
    serve(int(sys.argv[1]), int(sys.argv[2]) if len(sys.argv) > 2 else None)
