"""Create the ACME account key for a Caddy that does not lock its account registration.

Without a stored account, each of Caddy's concurrent orders generates a key and registers its own
account. They all write the same two files, which can end up with one account's URL and another's
key. The CA then rejects every later order and renewal. If the key exists in advance, all orders
register the same account. The paths and formats are those of Caddy's storage.
"""

import json
import logging
import os
import re
import shutil
from pathlib import Path
from urllib.parse import urlsplit

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from sampan.engine.domains.caddy import NOBODY
from sampan.engine.domains.caddyfile import STORAGE
from sampan.engine.domains.settings import INTERNAL_CA, LETS_ENCRYPT, DomainSettings
from sampan.lib.atomicfile import write_atomic
from sampan.lib.log import fields
from sampan.linux.beneath import make_dirs_beneath, open_beneath

log = logging.getLogger(__name__)

_LETS_ENCRYPT_STAGING = "https://acme-staging-v02.api.letsencrypt.org/directory"
_DEFAULT_USER = "default"  # Caddy's name for an account without an email address
_DRAFT_DIRECTORY = "account.new"
_MAX_ACCOUNT_BYTES = 1 << 16


def create_missing_accounts(directory: Path, settings: DomainSettings) -> None:
    """Store an unregistered account for each CA that has none, below Caddy's `directory`.

    Does not contact the CA. A failure is only logged, because Caddy can create the account itself.
    """
    ca_urls = [] if settings.acme == INTERNAL_CA else [settings.acme]
    if settings.acme == LETS_ENCRYPT:  # Caddy retries a failed order at the staging CA first
        ca_urls.append(_LETS_ENCRYPT_STAGING)
    for ca_url in ca_urls:
        try:
            _create_if_missing(directory, ca_url, settings.email.lower())
        except OSError as error:
            log.warning(fields("caddy.account_not_created", ca=ca_url, why=error))


def list_abandoned_accounts(directory: Path, settings: DomainSettings) -> list[str]:
    """Return the accounts that no CA has registered, and whose address is no longer configured.

    Without an address, Caddy would keep trying such an account, even if the CA rejects its address.
    The paths are relative to the storage.
    """
    storage = directory / STORAGE
    current_users = {_to_storage_name(settings.email), _DEFAULT_USER}
    accounts = []
    for path in storage.glob("acme/*/users/*/*.json"):
        relative = path.relative_to(storage)
        if path.parent.name not in current_users and _is_unregistered(storage, str(relative)):
            accounts.append(str(relative.parent))
    return accounts


def _is_unregistered(storage: Path, path: str) -> bool:
    """Return whether an account's file still has only what `_write_account` stored."""
    try:
        with os.fdopen(open_beneath(storage, path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            account = json.loads(file.read(_MAX_ACCOUNT_BYTES) or b"")
    except (OSError, ValueError):  # an account that cannot be read is kept
        return False
    return isinstance(account, dict) and account.keys() == {"contact"}


def remove_account(directory: Path, account: str) -> None:
    """Delete an account that `list_abandoned_accounts` has returned."""
    users_path, _, user = account.rpartition("/")
    draft = directory / _DRAFT_DIRECTORY
    shutil.rmtree(draft, ignore_errors=True)
    users_fd = open_beneath(directory / STORAGE, users_path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        draft.mkdir(mode=0o700)
        os.rename(user, draft / user, src_dir_fd=users_fd)  # the commit point
    finally:
        os.close(users_fd)
    shutil.rmtree(draft)


def _create_if_missing(directory: Path, ca_url: str, email: str) -> None:
    """Add the account of `email` unless it exists. Without an address, Caddy uses any account."""
    url = urlsplit(ca_url)
    ca_name = _to_storage_name(f"{url.netloc}{url.path.rstrip('/')}".replace("/", "-"))
    users_path = f"acme/{ca_name}/users"
    user = _to_storage_name(email) or _DEFAULT_USER
    # Caddy can write to its storage, so symlinks must not lead root out of it.
    storage = directory / STORAGE
    make_dirs_beneath(storage, users_path, mode=0o700, owner=(NOBODY, NOBODY))
    users_fd = open_beneath(storage, users_path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        users = os.listdir(users_fd)  # noqa: PTH208 - a Path cannot list a descriptor
        if user in users or (users and not email):
            return
        draft = directory / _DRAFT_DIRECTORY
        _write_account(draft, user.partition("@")[0], email)
        os.rename(draft, user, dst_dir_fd=users_fd)  # the commit point
    finally:
        os.close(users_fd)


def _write_account(draft: Path, file_stem: str, email: str) -> None:
    """Replace `draft` with a directory, owned by Caddy's user, that has a new account's files."""
    shutil.rmtree(draft, ignore_errors=True)
    draft.mkdir(mode=0o700)
    key = ec.generate_private_key(ec.SECP256R1())
    contents = {
        "key": key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption()),
        # Caddy registers an account that has no `status`.
        "json": json.dumps({"contact": [f"mailto:{email}"] if email else []}).encode(),
    }
    for extension, content in contents.items():
        path = draft / f"{file_stem}.{extension}"
        write_atomic(path, content)
        os.chown(path, NOBODY, NOBODY)
    os.chown(draft, NOBODY, NOBODY)


def _to_storage_name(text: str) -> str:
    """Return the file name that Caddy derives from a CA's address or an email address."""
    replaced = text.lower().replace("+", "_plus_").replace(":", "-").replace("..", "")
    return re.sub(r"[^\w@.-]", "", replaced, flags=re.ASCII)
