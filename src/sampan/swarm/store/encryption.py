"""The storage format of objects in etcd: JSON, encrypted with the cluster's data key.

    1 byte    format, 1
    4 bytes   which data key (the first bytes of its SHA-256)
    12 bytes  nonce
    rest      AES-256-GCM of the JSON; the object's key in etcd is authenticated with it

etcd's files and snapshots therefore reveal no secrets, environment variables or CA key, and a value
cannot be moved to another key. Versions are omitted, because etcd tracks them per key. Every
manager has the data keys in its keyring (membership/files.py).
"""

import hashlib
import secrets
from collections.abc import Sequence

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from msgspec.structs import replace

from sampan.errors import DataLoss, Unsupported
from sampan.swarm.model import KINDS, Object
from sampan.wire.extensions.egress_formats import has_allowlist

KEY_BYTES = 32
_FORMAT = b"\x01"
_EGRESS_FORMAT = b"\x02"  # the same layout, for an object with an egress allowlist
_ID_BYTES = 4
_NONCE_BYTES = 12
_HEADER_BYTES = 1 + _ID_BYTES + _NONCE_BYTES
_DECODERS = {kind.KIND: msgspec.json.Decoder(kind) for kind in KINDS}


class UndecryptableRecord(DataLoss):
    def __init__(self, key: str) -> None:
        super().__init__(f"the swarm's record {key} can't be decrypted with this manager's keys")


class NewerRecord(Unsupported):
    def __init__(self, key: str, version: int) -> None:
        super().__init__(
            f"the swarm's record {key} was written by a newer version of Sampan (format {version})",
            hint="upgrade Sampan on this manager",
        )


def generate_data_key() -> bytes:
    return secrets.token_bytes(KEY_BYTES)


class ObjectCipher:
    """Encrypts objects with the last of `keys`, and decrypts them with any."""

    def __init__(self, keys: Sequence[bytes]) -> None:
        self._ciphers = {_derive_key_id(key): AESGCM(key) for key in keys}
        self._current_key_id = _derive_key_id(keys[-1])

    def encrypt(self, key: str, item: Object) -> bytes:
        """Encrypt the object without its versions, authenticating its etcd `key`."""
        plaintext = msgspec.json.encode(replace(item, version=0, first_version=0))
        nonce = secrets.token_bytes(_NONCE_BYTES)
        ciphertext = self._ciphers[self._current_key_id].encrypt(nonce, plaintext, key.encode())
        format_byte = _EGRESS_FORMAT if has_allowlist(plaintext) else _FORMAT
        return format_byte + self._current_key_id + nonce + ciphertext

    def decrypt(self, key: str, kind: str, value: bytes, version: int) -> Object:
        """Decrypt and decode the value of an etcd key, and set the object's `version`.

        Raises NewerRecord for a newer format, or else UndecryptableRecord.
        """
        cipher = self._ciphers.get(value[1 : 1 + _ID_BYTES])
        # Every format begins with these two fields.
        if value[:1] > _EGRESS_FORMAT and cipher is not None:
            raise NewerRecord(key, value[0])
        if value[:1] not in {_FORMAT, _EGRESS_FORMAT} or cipher is None:
            raise UndecryptableRecord(key)
        try:
            plaintext = cipher.decrypt(
                value[1 + _ID_BYTES : _HEADER_BYTES], value[_HEADER_BYTES:], key.encode()
            )
            item = _DECODERS[kind].decode(plaintext)
        except (InvalidTag, msgspec.DecodeError) as error:
            raise UndecryptableRecord(key) from error
        return replace(item, version=version)


def _derive_key_id(key: bytes) -> bytes:
    return hashlib.sha256(key).digest()[:_ID_BYTES]
