"""The list of volume drivers, and the options of `local`, the only driver.

`local` options are those of mount(8) as Docker takes them: `type` (file system), `device`
(source) and `o` (comma-separated options, flags among them). Without options a volume is a plain
directory.
"""

import socket
from collections.abc import Mapping

from sampan.errors import InvalidArgument, NotFound
from sampan.lib.units import parse_size_bytes
from sampan.linux.mounts import KernelMount

DRIVERS = ("local",)

_KNOWN = {"type", "device", "o", "size"}


class NoSuchDriver(NotFound):
    def __init__(self, volume: str, driver: str) -> None:
        super().__init__(
            f'create {volume}: error looking up volume plugin {driver}: plugin "{driver}" not found'
        )


def check_options(name: str, options: Mapping[str, str]) -> None:
    """Raise InvalidArgument, with Docker's message, for options that the local driver rejects."""
    for key in options:
        if key not in _KNOWN:
            raise InvalidArgument(f'create {name}: invalid option: "{key}"')
    if "size" in options:
        try:
            size_bytes = parse_size_bytes(options["size"])
        except ValueError as error:
            raise InvalidArgument(f"create {name}: {error}") from error
        if size_bytes:
            raise InvalidArgument(f"create {name}: quota size requested but no quota support")
    for key in ("device", "type"):
        if key not in options and options.keys() - {"size"}:
            raise InvalidArgument(f'create {name}: missing required option: "{key}"')


def parse_mount_options(options: Mapping[str, str]) -> KernelMount | None:
    """Return the mount that a volume's options describe; None for a plain directory.

    Resolves NFS and CIFS host names, which blocks. Raises InvalidArgument if that fails.
    """
    fstype = options.get("type", "")
    source = options.get("device", "")
    if not (fstype or source):
        return None
    words = [word for word in options.get("o", "").split(",") if word]
    if fstype in {"nfs", "nfs4", "cifs"}:
        words = [_resolve_word(word) for word in words]
        if fstype == "cifs" and not any(word.startswith(("addr=", "ip=")) for word in words):
            host, slash, share = source.removeprefix("//").partition("/")
            source = f"//{_resolve(host)}{slash}{share}"
    return KernelMount(fstype=fstype, source=source, options=tuple(words))


def is_host_bind(options: Mapping[str, str]) -> bool:
    """Return whether a volume's options bind a host directory."""
    words = {options.get("type", ""), *options.get("o", "").split(",")}
    return bool(words & {"bind", "rbind"})


def _resolve_word(word: str) -> str:
    """Resolve the host name in an `addr=` option, since the kernel requires an IP address."""
    key, _, host = word.partition("=")
    return f"addr={_resolve(host)}" if key == "addr" else word


def _resolve(host: str) -> str:
    """Resolve a host name to an IP address, preferring IPv4. Raises InvalidArgument."""
    try:
        address_infos = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        return str(min(address_infos)[4][0])  # IPv4 first
    except OSError as error:
        raise InvalidArgument(
            f"error resolving passed in network volume address: {error}"
        ) from error
