"""Authentication and parsing of push webhooks from git servers. No I/O.

    server              proof                                      event
    GitHub, Gitea, ...  X-Hub-Signature-256: sha256=HMAC of body   X-GitHub-Event: push
    GitLab              X-Gitlab-Token: the secret itself          X-Gitlab-Event: Push Hook, ...
    Bitbucket (both)    X-Hub-Signature: sha256=HMAC of body       X-Event-Key: repo:push, ...

A request without a valid signature or token is rejected. Signatures are compared in constant time,
and SHA-1 signatures are ignored. Deleted refs and events other than pushes trigger no builds.
"""

import hmac
from collections.abc import Iterator, Mapping
from typing import Any

import msgspec
from msgspec import Struct

from sampan.errors import InvalidArgument, Unauthenticated
from sampan.hub.automation.builds.rules import BRANCH, TAG, SourceRef, parse_ref
from sampan.hub.automation.webhooks.payload import sign_body

_PUSH_EVENTS = {
    "X-GitHub-Event": {"push"},
    "X-Gitlab-Event": {"Push Hook", "Tag Push Hook"},
    "X-Event-Key": {"repo:push", "repo:refs_changed"},
}


class InvalidTriggerSignature(Unauthenticated):
    def __init__(self) -> None:
        super().__init__("invalid signature or token")


class BadPayload(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"the payload can't be read: {reason}")


class PushedRef(Struct, frozen=True):
    ref: SourceRef
    commit: str


def parse_trigger(headers: Mapping[str, str], body: bytes, secret: str) -> list[PushedRef]:
    """Authenticate a webhook and return the pushed refs; [] for an event other than a push.

    Raises InvalidTriggerSignature before parsing the body, and BadPayload if the body is malformed.
    """
    event_header = next((name for name in _PUSH_EVENTS if name in headers), "")
    if not _is_authentic(event_header, headers, body, secret):
        raise InvalidTriggerSignature
    if headers[event_header] not in _PUSH_EVENTS[event_header]:
        return []
    try:
        payload = msgspec.json.decode(body, type=dict[str, Any])
        parser = _parse_bitbucket_payload if event_header == "X-Event-Key" else _parse_ref_payload
        return list(parser(payload))
    except (msgspec.MsgspecError, KeyError, TypeError, AttributeError, ValueError) as error:
        raise BadPayload(str(error)) from error


def _is_authentic(event_header: str, headers: Mapping[str, str], body: bytes, secret: str) -> bool:
    """Return whether a git webhook's signature or token is valid.

    `event_header` is the name of the header that identifies the server; "" gives False.
    """
    if not event_header:
        return False
    if event_header == "X-Gitlab-Event":
        token = headers.get("X-Gitlab-Token", "")
        return hmac.compare_digest(token.encode(), secret.encode())
    name = "X-Hub-Signature-256" if event_header == "X-GitHub-Event" else "X-Hub-Signature"
    return hmac.compare_digest(headers.get(name, "").encode(), sign_body(secret, body).encode())


def _parse_ref_payload(payload: dict[str, Any]) -> Iterator[PushedRef]:
    """Yield the branch or tag of a GitHub or GitLab payload, unless it was deleted."""
    ref = parse_ref(str(payload["ref"]))
    commit = str(payload["after"])
    if ref is not None and commit.strip("0"):
        yield PushedRef(ref, commit)


def _parse_bitbucket_payload(payload: dict[str, Any]) -> Iterator[PushedRef]:
    """Yield the branches and tags of a Bitbucket Cloud or Server payload, except deleted ones."""
    is_cloud = "push" in payload
    for change in payload["push"]["changes"] if is_cloud else payload["changes"]:
        if is_cloud:
            new = change["new"]
            ref_type = {"branch": BRANCH, "tag": TAG}.get(new["type"]) if new else None
            if ref_type:
                yield PushedRef(SourceRef(ref_type, str(new["name"])), str(new["target"]["hash"]))
        elif change["type"] != "DELETE":
            ref = parse_ref(str(change["ref"]["id"]))
            if ref is not None:
                yield PushedRef(ref, str(change["toHash"]))
