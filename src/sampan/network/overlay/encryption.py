"""Encrypted overlay networks: their tunnels go through WireGuard.

    overlay's bridge -- vxlan ==> namespace with nothing but a WireGuard device ==> other nodes
    (where all bridges are)       (the node's data path address once more)     (UDP, port + 1)

An encrypted network's VXLAN device is an ordinary bridge port, but its tunnels originate in a
namespace whose only egress is WireGuard, so no plaintext can leave. Addresses, and therefore peers,
are the same in that namespace. Each node generates its own key pair. The private key never leaves
the node; managers distribute the public keys.

Owned by the networking thread.
"""

import base64
import errno
import logging
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Interface
from pathlib import Path
from typing import TYPE_CHECKING

from sampan.errors import Unsupported
from sampan.lib.atomicfile import write_atomic
from sampan.lib.log import fields
from sampan.linux import namespaces
from sampan.linux.net import rtmessages, rtroutes, wireguard
from sampan.linux.net.netlink import Netlink
from sampan.linux.net.rtmessages import NetlinkError

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

log = logging.getLogger(__name__)

DEVICE = "wg0"


class WireGuardUnavailable(Unsupported):
    def __init__(self, name: str) -> None:
        super().__init__(
            f"network {name} is encrypted, and this machine's kernel has no WireGuard",
            hint="run `modprobe wireguard` to see why",
        )


class WireGuardUnderlay:
    """The WireGuard device in the namespace at `path`; this node's key is kept at `key_path`."""

    def __init__(self, path: Path, key_path: Path | None) -> None:
        self.path = path
        self._key_path = key_path
        self._supported: bool | None = None
        self._peer_keys: dict[str, str] | None = None  # as last written; None if unknown
        self._local_endpoint = ("", 0)

    def ensure_public_key(self) -> str:
        """Return this node's public key, created if needed; "" if it can't encrypt."""
        if self._key_path is None or not self._is_supported():
            return ""
        return base64.b64encode(self._ensure_key().public_key().public_bytes_raw()).decode()

    def ensure(self, name: str, vtep: str, port: int, mtu: int) -> None:
        """Create the WireGuard namespace and device, unless they exist for this VTEP and port.

        A changed VTEP recreates both. Raises WireGuardUnavailable, which names the network `name`.
        """
        if not self._is_supported():
            raise WireGuardUnavailable(name)
        if self._local_endpoint == (vtep, port):
            return
        if self._local_endpoint[0] not in {"", vtep}:
            self.remove()
        if not namespaces.is_netns(self.path):
            self.path.parent.mkdir(parents=True, exist_ok=True)
            namespaces.remove_netns(self.path)  # a stale file from before a reboot
            namespaces.create_netns(self.path, lambda: None)
        self._create_device(vtep, mtu)
        self._local_endpoint = (vtep, port)

    def _create_device(self, vtep: str, mtu: int) -> None:
        """Create the device if missing, and bring it up with `vtep`/32 and the default route."""
        try:
            with self.path.open() as inside, Netlink() as netlink:
                netlink.execute(wireguard.create(DEVICE, netns=inside.fileno(), mtu=mtu))
        except NetlinkError as error:
            if error.errno != errno.EEXIST:  # an earlier daemon created it
                raise
        with namespaces.enter_netns_at(self.path), Netlink() as netlink:
            index = netlink.get_link(DEVICE).index
            netlink.execute(
                rtroutes.add_address(index, IPv4Interface(f"{vtep}/32")), rtmessages.set_up(index)
            )
            netlink.execute(rtroutes.replace_default_route(IPv4Address("0.0.0.0"), index))

    def sync_peers(self, keys: Mapping[str, str]) -> None:
        """Set WireGuard's private key, port and peers; `keys` are base64 public keys by VTEP.

        Our own entry is skipped. Does nothing before `ensure`, or if the peers are unchanged.
        """
        local_vtep, port = self._local_endpoint
        desired = {vtep: key for vtep, key in keys.items() if vtep != local_vtep}
        if not local_vtep or desired == self._peer_keys:
            return
        # If the update fails part-way, the next one replaces all peers.
        previous, self._peer_keys = self._peer_keys, None
        private = self._ensure_key().private_bytes_raw()
        changed_peers = [
            wireguard.WireGuardPeer(base64.b64decode(key), vtep, port + 1)
            for vtep, key in desired.items()
            if previous is None or previous.get(vtep) != key
        ]
        removed_keys = (
            {previous[vtep] for vtep in previous if desired.get(vtep) != previous[vtep]}
            if previous
            else set()
        )
        with namespaces.enter_netns_at(self.path):
            wireguard.configure(
                DEVICE,
                key=private,
                port=port + 1,
                peers=changed_peers,
                removed_keys=[base64.b64decode(key) for key in removed_keys],
                replace_peers=previous is None,
            )
        self._peer_keys = desired

    def remove(self) -> None:
        """Remove the namespace with its device, if it exists."""
        namespaces.remove_netns(self.path)
        self._local_endpoint = ("", 0)
        self._peer_keys = None

    def remove_with_key(self) -> None:
        """Remove the namespace and this node's key, after the node has left its swarm."""
        self.remove()
        if self._key_path is not None:
            with suppress(OSError):
                self._key_path.unlink(missing_ok=True)

    def _is_supported(self) -> bool:
        """Return whether the kernel supports WireGuard; the result is cached."""
        if self._supported is None:
            self._supported = wireguard.is_supported()
            log.info(fields("overlay.encryption", wireguard=self._supported))
        return self._supported

    def _ensure_key(self) -> "X25519PrivateKey":
        """Load the private key; generate and store a new one if it is missing or invalid."""
        from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

        assert self._key_path is not None
        try:
            return X25519PrivateKey.from_private_bytes(self._key_path.read_bytes())
        except (FileNotFoundError, ValueError):
            key = X25519PrivateKey.generate()
            self._key_path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
            write_atomic(self._key_path, key.private_bytes_raw(), mode=0o600)
            return key
