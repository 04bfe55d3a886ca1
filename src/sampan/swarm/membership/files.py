"""The files that preserve a node's membership across restarts.

    <data-root>/swarm/
      state.json    who and where this node is, which managers it knows, a join that isn't done yet
      keyring       certificate, key, roots; managers: the store's data keys. Encrypted with the
                    unlock key while autolock is on
      etcd/         the store's member (managers)
      backups/      snapshots of the store (managers)
      worker/       the agent's task records
    <exec-root>/swarm/
      node.crt node.key roots.crt   copies from the keyring, for TLS; lost at reboot

Each file is replaced atomically, so a crash leaves the old one or the new one.
"""

import secrets
import shutil
from pathlib import Path
from typing import TypeVar

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from sampan.errors import DataLoss, Unauthenticated
from sampan.lib.atomicfile import write_atomic
from sampan.swarm import tokens
from sampan.swarm.etcd.process import NodeTlsFiles
from sampan.swarm.model import Cluster

_NONCE_BYTES = 12

Record = TypeVar("Record")


class WrongUnlockKey(Unauthenticated):
    def __init__(self) -> None:
        super().__init__("swarm could not be unlocked: invalid key provided")


class PendingJoin(msgspec.Struct, frozen=True, kw_only=True):
    """Kept until the node has its certificate; `key` makes a repeated join the same node."""

    remotes: tuple[str, ...]
    token: str
    availability: str
    key: str


class MemberState(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The content of state.json.

    `managers` maps node ids to addresses. `store_joined` means that the local etcd member can vote.
    """

    listen_host: str
    listen_port: int
    advertise: str  # host:port
    data_path: str
    node_id: str = ""
    cluster_id: str = ""
    role: str = ""
    managers: dict[str, str] = {}
    # This node initialized the swarm's store.
    is_bootstrapped: bool = msgspec.field(name="founded", default=False)
    store_joined: bool = False
    external: bool = False  # the store is in an external etcd
    availability: str = ""
    join: PendingJoin | None = None


class Keyring(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    certificate: str
    key: str
    roots: str
    renewed_s: int = 0  # Unix time; a renewed certificate is backdated
    data_keys: tuple[bytes, ...] = ()
    unlock_key: str = ""  # with which the file is encrypted
    # The new cluster of `init`, until it is in the store.
    initial_cluster: Cluster | None = msgspec.field(name="founding", default=None)


class _KeyringEnvelope(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    body: bytes
    nonce: bytes = b""  # empty: not encrypted


class MembershipFiles(msgspec.Struct, frozen=True):
    """Reads and writes a member's files. All methods block."""

    # The persistent directory, <data-root>/swarm.
    directory: Path
    # The runtime directory, <exec-root>/swarm.
    runtime: Path

    @property
    def etcd_dir(self) -> Path:
        return self.directory / "etcd"

    @property
    def backups_dir(self) -> Path:
        return self.directory / "backups"

    @property
    def worker_dir(self) -> Path:
        return self.directory / "worker"

    @property
    def tls(self) -> NodeTlsFiles:
        return NodeTlsFiles(
            certificate=self.runtime / "node.crt",
            key=self.runtime / "node.key",
            ca=self.runtime / "roots.crt",
        )

    def load_state(self) -> MemberState | None:
        """Return the saved state, or None outside of a swarm. Raises DataLoss."""
        return _load_json(self.directory / "state.json", MemberState)

    def save_state(self, state: MemberState) -> None:
        """Write state.json atomically, creating its directory if needed."""
        self.directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        write_atomic(self.directory / "state.json", msgspec.json.encode(state))

    @property
    def is_locked(self) -> bool:
        """Return whether the stored keyring is encrypted with an unlock key."""
        envelope = _load_json(self.directory / "keyring", _KeyringEnvelope)
        return envelope is not None and bool(envelope.nonce)

    def load_keyring(self, unlock_key: str = "") -> Keyring | None:
        """Return the decrypted keyring, or None if missing. Raises WrongUnlockKey or DataLoss."""
        envelope = _load_json(self.directory / "keyring", _KeyringEnvelope)
        if envelope is None:
            return None
        body = envelope.body
        if envelope.nonce:
            try:
                cipher = AESGCM(tokens.parse_unlock_key(unlock_key))
                body = cipher.decrypt(envelope.nonce, body, None)
            except InvalidTag as error:
                raise WrongUnlockKey from error
        return msgspec.json.decode(body, type=Keyring)

    def save_keyring(self, keyring: Keyring) -> None:
        """Save the keyring, encrypted if it has an unlock key, and write the files for TLS."""
        body = msgspec.json.encode(keyring)
        nonce = b""
        if keyring.unlock_key:
            nonce = secrets.token_bytes(_NONCE_BYTES)
            body = AESGCM(tokens.parse_unlock_key(keyring.unlock_key)).encrypt(nonce, body, None)
        self.directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        write_atomic(
            self.directory / "keyring",
            msgspec.json.encode(_KeyringEnvelope(body=body, nonce=nonce)),
        )
        self.write_tls_files(keyring)

    def write_tls_files(self, keyring: Keyring) -> None:
        """Write the unencrypted key, certificate and roots to the runtime directory for TLS."""
        self.runtime.mkdir(parents=True, exist_ok=True, mode=0o700)
        for path, text in (
            (self.tls.key, keyring.key),
            (self.tls.certificate, keyring.certificate),
            (self.tls.ca, keyring.roots),
        ):
            write_atomic(path, text.encode(), durable=False)

    def delete_store(self) -> None:
        """Delete this node's etcd data and backups."""
        shutil.rmtree(self.etcd_dir, ignore_errors=True)
        shutil.rmtree(self.backups_dir, ignore_errors=True)

    def delete_all(self) -> None:
        """Delete all files, ignoring errors; `state.json` goes first, which ends the membership."""
        (self.directory / "state.json").unlink(missing_ok=True)
        shutil.rmtree(self.directory, ignore_errors=True)
        shutil.rmtree(self.runtime, ignore_errors=True)


def _load_json(path: Path, kind: type[Record]) -> Record | None:
    """Decode a JSON file, or return None if it is missing. Raises DataLoss if it is corrupt."""
    try:
        return msgspec.json.decode(path.read_bytes(), type=kind)
    except FileNotFoundError:
        return None
    except msgspec.DecodeError as error:
        raise DataLoss(f"{path} is damaged: {error}") from error
