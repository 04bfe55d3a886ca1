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

_KNOWN_OPTIONS = {"type", "device", "o", "size"}


class NoSuchDriver(NotFound):
    def __init__(self, volume: str, driver: str) -> None:
        super().__init__(
            f'create {volume}: error looking up volume plugin {driver}: plugin "{driver}" not found'
        )


def check_options(name: str, options: Mapping[str, str]) -> None:
    """Raise InvalidArgument, with Docker's message, for options that the local driver rejects.

    These are unknown keys, an invalid or nonzero `size`, and mount options without both `device`
    and `type`.
    """
    for key in options:
        if key not in _KNOWN_OPTIONS:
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
    mount_options = [option for option in options.get("o", "").split(",") if option]
    if fstype in {"nfs", "nfs4", "cifs"}:
        mount_options = [_resolve_addr_option(option) for option in mount_options]
        if fstype == "cifs" and not any(
            option.startswith(("addr=", "ip=")) for option in mount_options
        ):
            host, slash, share = source.removeprefix("//").partition("/")
            source = f"//{_resolve_host(host)}{slash}{share}"
    return KernelMount(fstype=fstype, source=source, options=tuple(mount_options))


def is_host_bind(options: Mapping[str, str]) -> bool:
    """Return whether a volume's options bind a host directory."""
    mount_options = {options.get("type", ""), *options.get("o", "").split(",")}
    return bool(mount_options & {"bind", "rbind"})


def _resolve_addr_option(option: str) -> str:
    """Resolve the host name in an `addr=` option, since the kernel requires an IP address."""
    key, _, host = option.partition("=")
    return f"addr={_resolve_host(host)}" if key == "addr" else option


def _resolve_host(host: str) -> str:
    """Resolve a host name to an IP address, preferring IPv4. Raises InvalidArgument."""
    try:
        address_infos = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
        return str(min(address_infos)[4][0])  # IPv4 first
    except OSError as error:
        raise InvalidArgument(
            f"error resolving passed in network volume address: {error}"
        ) from error
