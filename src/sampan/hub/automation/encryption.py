"""Encryption at rest for secrets that must remain readable (HMAC keys, deploy keys).

    <root>/sealing.key   0600, made at the first start; without it the secrets are unreadable

Fernet (AES-128-CBC with HMAC-SHA256): a copy of the database alone reveals no secrets.
"""

from pathlib import Path

from cryptography.fernet import Fernet, InvalidToken

from sampan.errors import DataLoss
from sampan.lib.atomicfile import write_atomic

KEY_FILE = "sealing.key"


class DecryptionFailed(DataLoss):
    def __init__(self) -> None:
        super().__init__("a stored secret can't be decrypted: was sealing.key replaced?")


class SecretCipher:
    """Encrypts and decrypts secrets for the database. Thread-safe."""

    def __init__(self, key: bytes) -> None:
        self._fernet = Fernet(key)

    def encrypt(self, text: str) -> str:
        """Encrypt a secret for storage in the database."""
        return self._fernet.encrypt(text.encode()).decode()

    def decrypt(self, encrypted: str) -> str:
        """Decrypt a secret. Raises DecryptionFailed if the key is wrong or the data is corrupt."""
        try:
            return self._fernet.decrypt(encrypted.encode()).decode()
        except InvalidToken as error:
            raise DecryptionFailed from error


def load_cipher(root: Path) -> SecretCipher:
    """Read sealing.key, creating it if it is missing. Blocks. Raises DataLoss if it is invalid."""
    path = root / KEY_FILE
    try:
        key = path.read_bytes()
    except FileNotFoundError:
        key = Fernet.generate_key()
        write_atomic(path, key, mode=0o600)
    try:
        return SecretCipher(key)
    except ValueError as error:
        raise DataLoss(f"{path} isn't a key: {error}") from error
