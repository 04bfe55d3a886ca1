"""A webhook's request: Docker Hub's payload, and its headers. Pure.

X-Hub-Event          push, or test for a test delivery
X-Hub-Delivery       the delivery's id: the same for every retry, so receivers can deduplicate
X-Hub-Signature-256  sha256=HMAC of the body with the webhook's secret, as GitHub writes it
"""

import hashlib
import hmac
from typing import Any

import msgspec
from msgspec import Struct

from sampan.hub.accounts.repository_access import HubRepository
from sampan.lib.units import NANOS

PUSH = "push"
TEST = "test"
USER_AGENT = "Sampan-Hub-Webhook/1"


class Push(Struct, frozen=True):
    tag: str
    pusher: str
    time_ns: int


def make_payload(repository: HubRepository, push: Push, *, base_url: str, automated: bool) -> str:
    """Make the JSON that reports a push: `push_data`, an empty `callback_url`, and `repository`.

    Times are Unix seconds. `automated` says that a build source is linked, and is sent as
    `is_trusted`.
    """
    path = repository.path
    payload: dict[str, Any] = {
        "push_data": {
            "pushed_at": push.time_ns // NANOS,
            "pusher": push.pusher,
            "tag": push.tag,
            "images": [],
        },
        "callback_url": "",
        "repository": {
            "comment_count": 0,
            "date_created": repository.created_ns // NANOS,
            "description": repository.description,
            "dockerfile": "",
            "full_description": repository.full_description,
            "is_official": repository.namespace == "library",
            "is_private": repository.is_private,
            "is_trusted": automated,
            "name": repository.name,
            "namespace": repository.namespace,
            "owner": repository.namespace,
            "repo_name": path,
            "repo_url": f"{base_url}/r/{repository.namespace}/{repository.name.replace('/', '~')}",
            "star_count": repository.star_count,
            "status": "Active",
        },
    }
    return msgspec.json.encode(payload).decode()


def sign_body(secret: str, body: bytes) -> str:
    """Return "sha256=" followed by the body's hexadecimal HMAC-SHA256."""
    return "sha256=" + hmac.new(secret.encode(), body, hashlib.sha256).hexdigest()


def make_headers(delivery_id: str, event: str, secret: str, body: bytes) -> dict[str, str]:
    """Return the content type, user agent, and the event, delivery and signature headers."""
    return {
        "Content-Type": "application/json",
        "User-Agent": USER_AGENT,
        "X-Hub-Event": event,
        "X-Hub-Delivery": delivery_id,
        "X-Hub-Signature-256": sign_body(secret, body),
    }
