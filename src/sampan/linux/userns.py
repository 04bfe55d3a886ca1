"""The containers' user namespace, and id-mapped mounts for it.

The namespace's root is an ordinary user outside (idmap.py). It has capabilities only over
namespaces that this one owns, so the containers' network namespaces are created inside it, by a
helper process (nsmaker.py). The namespace lives as long as that process or any container in it.

On disk, files have the owners that containers see: `mount_idmapped` mounts a directory a second
time with shifted owners (Linux 5.12; ext4, xfs, btrfs and others).
"""

import os
import socket
import subprocess
import sys
import threading
from pathlib import Path

from sampan.errors import Unavailable, Unsupported
from sampan.linux import idmap, libc, nsmaker
from sampan.linux.idmap import IdMap
from sampan.linux.mountinfo import find_mount

_HELPER_TIMEOUT_S = 10.0


class IdmapUnsupported(Unsupported):
    """The kernel or the file system has no id-mapped mounts."""

    def __init__(self, path: Path, reason: str) -> None:
        super().__init__(
            f"{path} can't be mounted in containers with user namespaces: its file system "
            f"({find_mount(path).fstype}) or the kernel has no id-mapped mounts: {reason}",
            hint="userns-remap needs Linux 5.19 and a data root on ext4, xfs or btrfs",
        )


class _HelperProcess:
    """The process behind a user namespace: see nsmaker.py."""

    def __init__(self, userns: int | None = None) -> None:
        """Start the helper in `userns` or a new user namespace, and wait until it is ready.

        Raises Unavailable if it can't enter the namespace.
        """
        self._channel, child_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._channel.settimeout(_HELPER_TIMEOUT_S)
        passed_fds = [child_end.fileno(), *([] if userns is None else [userns])]
        with child_end:
            self._process = subprocess.Popen(
                [sys.executable, "-I", "-S", nsmaker.__file__, *map(str, passed_fds)],
                env={"PATH": os.defpath},
                cwd="/",
                pass_fds=passed_fds,
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                start_new_session=True,
            )
        try:
            _check_response(self._channel.recv(16), b"ready")
        except BaseException:
            self.close()
            raise

    @property
    def proc_dir(self) -> Path:
        """Return the /proc directory of the process that holds the user namespace."""
        return Path(f"/proc/{self._process.pid}")

    def close(self) -> None:
        """Kill the process that holds the user namespace, and wait for it."""
        self._channel.close()
        self._process.kill()
        self._process.wait()

    def create_netns(self) -> int:
        """Request a network namespace from the helper, and return its descriptor.

        Raises OSError if the helper has exited, and Unavailable if the kernel refuses.
        """
        self._channel.send(b"n")
        message, descriptors, _, _ = socket.recv_fds(self._channel, 16, 1)
        if not message:
            raise BrokenPipeError
        _check_response(message, b"made")
        os.set_inheritable(descriptors[0], False)
        return descriptors[0]


def _check_response(message: bytes, expected: bytes) -> None:
    """Raise Unavailable unless the helper's response is `expected`; any other is an errno."""
    if message == expected:
        return
    reason = os.strerror(int(message)).lower() if message else "its process exited"
    raise Unavailable(
        f"the kernel can't create a namespace for containers: {reason}",
        hint="check the sysctls user.max_user_namespaces and user.max_net_namespaces",
    )


class UserNamespace:
    """The containers' user namespace, which OCI runtimes find at `path`. Thread-safe."""

    def __init__(self, ids: IdMap) -> None:
        """Create the namespace through a helper process, and write its ID maps."""
        self.ids = ids
        self._lock = threading.Lock()
        self._helper = _HelperProcess()
        try:
            proc_dir = self._helper.proc_dir
            (proc_dir / "uid_map").write_text(idmap.format_ranges(ids.uids))
            (proc_dir / "gid_map").write_text(idmap.format_ranges(ids.gids))
            self._descriptor = os.open(proc_dir / "ns/user", os.O_RDONLY | os.O_CLOEXEC)
        except BaseException:
            self._helper.close()
            raise
        # runc takes any path that begins with /proc/PID for that process's own namespace
        self.path = f"/proc/./{os.getpid()}/fd/{self._descriptor}"

    def close(self) -> None:
        """Release the namespace; containers in it keep running."""
        self._helper.close()
        os.close(self._descriptor)

    def create_netns(self) -> int:
        """Create a network namespace owned by this user namespace; the caller closes the fd.

        Restarts the helper process if it has died. Raises Unavailable.
        """
        with self._lock:
            try:
                return self._helper.create_netns()
            except OSError:  # the helper process was killed
                self._helper.close()
                self._helper = _HelperProcess(self._descriptor)
                return self._helper.create_netns()

    def mount_idmapped(self, source: Path, target: Path) -> None:
        """Create an id-mapped bind mount of `source` at `target`.

        The mount is not recursive. Raises IdmapUnsupported.
        """
        with libc.clone_tree(source) as tree:
            try:
                idmap_attr = libc.MOUNT_ATTR_IDMAP
                userns = self._descriptor
                libc.mount_setattr(tree, "", libc.AT_EMPTY_PATH, set_=idmap_attr, userns=userns)
                libc.move_mount(tree, "", libc.AT_FDCWD, target, libc.MOVE_MOUNT_F_EMPTY_PATH)
            except OSError as error:
                raise IdmapUnsupported(source, os.strerror(error.errno or 0).lower()) from error
