"""Storage of webhooks. Callers must check permissions.

Only `create` and `rotate_secret` return the secret.
"""

import logging
import secrets
import time

from msgspec import Struct
from sqlalchemy import Connection, delete, func, insert, select, update

from sampan.errors import AlreadyExists, Conflict, InvalidArgument, NotFound
from sampan.hub.audit.entries import audit_repository, get_repository_path
from sampan.hub.automation.encryption import SecretCipher
from sampan.hub.automation.outgoing import check_url
from sampan.hub.automation.rights import can_act
from sampan.hub.automation.schema import webhooks
from sampan.hub.db.rows import get_record, list_records
from sampan.lib.log import fields

log = logging.getLogger(__name__)

MAX_NAME_LENGTH = 100
MAX_WEBHOOKS = 20


class Webhook(Struct, frozen=True):
    """A webhook. `creator` is its holder: the account or organisation whose rights it uses."""

    id: int
    repository_id: int
    name: str
    url: str
    is_active: bool
    creator: str
    created_ns: int


class WebhookNotFound(NotFound):
    def __init__(self) -> None:
        super().__init__("no such webhook")


def create(
    connection: Connection,
    repository_id: int,
    *,
    name: str,
    url: str,
    creator: str,
    cipher: SecretCipher,
    secret: str = "",
) -> tuple[Webhook, str]:
    """Create a webhook and return it with its secret, which is generated if none is given.

    Stores the secret encrypted and writes an audit entry. Raises InvalidArgument for an invalid
    name, URL or secret (16 to 200 printable ASCII characters), AlreadyExists for a duplicate name,
    or Conflict at the webhook limit.
    """
    secret = secret.strip() or make_secret()
    if not (16 <= len(secret) <= 200 and secret.isascii() and secret.isprintable()):
        raise InvalidArgument("a webhook's secret has 16 to 200 printable ASCII characters")
    name = check_name(name)
    url = check_url(url)
    existing = list_webhooks(connection, repository_id)
    if any(webhook.name == name for webhook in existing):
        raise AlreadyExists(f"the repository has a webhook named {name}")
    if len(existing) >= MAX_WEBHOOKS:
        raise Conflict(f"a repository has at most {MAX_WEBHOOKS} webhooks")
    primary_key = connection.execute(
        insert(webhooks).values(
            repository_id=repository_id,
            name=name,
            url=url,
            secret=cipher.encrypt(secret),
            creator=creator,
            created_ns=time.time_ns(),
        )
    ).inserted_primary_key
    assert primary_key is not None
    _audit(connection, repository_id, name, "made")
    return get(connection, repository_id, primary_key.id), secret


def _audit(connection: Connection, repository_id: int, name: str, change: str) -> None:
    """Write a change of the webhook `name` to the audit log."""
    audit_repository(connection, repository_id, "repo.webhook", webhook=name, change=change)


def make_secret() -> str:
    """Generate a webhook secret: 256 random bits in URL-safe base64."""
    return secrets.token_urlsafe(32)


def check_name(text: str) -> str:
    """Return a webhook's name with whitespace normalized.

    Raises InvalidArgument if it is empty, too long or unprintable, or contains a slash.
    """
    name = " ".join(text.split())
    if not 1 <= len(name) <= MAX_NAME_LENGTH or not name.isprintable() or "/" in name:
        raise InvalidArgument(
            f"a name of 1 to {MAX_NAME_LENGTH} characters is needed, without slashes"
        )
    return name


def get(connection: Connection, repository_id: int, webhook_id: int) -> Webhook:
    """Return the webhook. Raises WebhookNotFound, also for another repository's webhook."""
    query = select(webhooks).filter_by(id=webhook_id, repository_id=repository_id)
    return get_record(connection, Webhook, query, WebhookNotFound)


def get_by_name(connection: Connection, repository_id: int, name: str) -> Webhook:
    """Return the repository's webhook with this name. Raises WebhookNotFound."""
    for webhook in list_webhooks(connection, repository_id):
        if webhook.name == name:
            return webhook
    raise WebhookNotFound


def list_webhooks(connection: Connection, repository_id: int) -> list[Webhook]:
    """Return the repository's webhooks, including disabled ones, sorted by name."""
    query = select(webhooks).filter_by(repository_id=repository_id).order_by(webhooks.c.name)
    return list_records(connection, Webhook, query)


def list_active(connection: Connection, repository_id: int) -> list[Webhook]:
    """Return enabled webhooks whose holder still has permission; log those that lost it."""
    active = []
    for webhook in list_webhooks(connection, repository_id):
        if webhook.is_active and can_act(connection, webhook.creator, repository_id):
            active.append(webhook)
        elif webhook.is_active:
            log_fields = {
                "repository": get_repository_path(connection, repository_id),
                "creator": webhook.creator,
            }
            log.info(
                fields(
                    "webhook stopped: its creator lost the right", name=webhook.name, **log_fields
                )
            )
    return active


def count(connection: Connection, repository_id: int) -> int:
    """Count the repository's webhooks."""
    query = select(func.count()).where(webhooks.c.repository_id == repository_id)
    return connection.execute(query).scalar_one()


def set_enabled(
    connection: Connection, webhook: Webhook, *, enabled: bool, holder: str = ""
) -> None:
    """Enable or disable a webhook and audit it. Enabling makes `holder`, if given, the holder."""
    extra = {"creator": holder} if enabled and holder else {}
    _audit(connection, webhook.repository_id, webhook.name, "enabled" if enabled else "disabled")
    connection.execute(update(webhooks).filter_by(id=webhook.id).values(is_active=enabled, **extra))


def rotate_secret(connection: Connection, webhook: Webhook, cipher: SecretCipher) -> str:
    """Replace the secret and return it; waiting deliveries are signed with the new one."""
    secret = make_secret()
    connection.execute(
        update(webhooks).filter_by(id=webhook.id).values(secret=cipher.encrypt(secret))
    )
    return secret


def remove(connection: Connection, webhook: Webhook) -> None:
    """Delete a webhook with all its deliveries, even pending ones, and write an audit entry."""
    _audit(connection, webhook.repository_id, webhook.name, "removed")
    connection.execute(delete(webhooks).filter_by(id=webhook.id))
