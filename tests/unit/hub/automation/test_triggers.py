"""Push webhooks of git servers: proofs that fit and that don't, shapes of four servers."""

import hashlib
import hmac
import json

import pytest

from sampan.hub.automation.builds.rules import SourceRef
from sampan.hub.automation.builds.triggers import (
    BadPayload,
    InvalidTriggerSignature,
    PushedRef,
    parse_trigger,
)
from unit.hub.automation.local_git import sign

SECRET = "s3cret"
COMMIT = "a" * 40
ZERO = "0" * 40
BY_REF = {"ref": "refs/heads/main", "before": ZERO, "after": COMMIT}
SHA1 = hmac.new(SECRET.encode(), json.dumps(BY_REF).encode(), hashlib.sha1).hexdigest()
CLOUD = {
    "push": {
        "changes": [
            {"new": {"type": "branch", "name": "main", "target": {"hash": COMMIT}}},
            {"new": None, "old": {"type": "branch", "name": "gone"}},
            {"new": {"type": "tag", "name": "v1", "target": {"hash": COMMIT}}},
        ]
    }
}
SERVER = {
    "changes": [
        {"ref": {"id": "refs/heads/main"}, "toHash": COMMIT, "type": "UPDATE"},
        {"ref": {"id": "refs/heads/gone"}, "toHash": ZERO, "type": "DELETE"},
    ]
}
MAIN = PushedRef(SourceRef("branch", "main"), COMMIT)
V1 = PushedRef(SourceRef("tag", "v1"), COMMIT)


def call(shape, event, *, secret=SECRET):
    body = shape if isinstance(shape, bytes) else json.dumps(shape).encode()
    proofs = {
        "X-Gitlab-Event": {"X-Gitlab-Token": secret},
        "X-GitHub-Event": {"X-Hub-Signature-256": sign(body, secret)},
        "X-Event-Key": {"X-Hub-Signature": sign(body, secret)},
    }
    return proofs[event[0]] | dict([event]), body


GITHUB = ("X-GitHub-Event", "push")
GITLAB = ("X-Gitlab-Event", "Push Hook")
GITLAB_TAG = ("X-Gitlab-Event", "Tag Push Hook")
BITBUCKET = ("X-Event-Key", "repo:push")
BITBUCKET_SERVER = ("X-Event-Key", "repo:refs_changed")
CASES = [
    (BY_REF, GITHUB, [MAIN]),
    ({**BY_REF, "ref": "refs/tags/v1"}, GITHUB, [V1]),
    ({**BY_REF, "after": ZERO, "deleted": True}, GITHUB, []),
    ({**BY_REF, "ref": "refs/notes/x"}, GITHUB, []),
    ({"zen": "..."}, ("X-GitHub-Event", "ping"), []),
    (BY_REF, GITLAB, [MAIN]),
    ({**BY_REF, "ref": "refs/tags/v1"}, GITLAB_TAG, [V1]),
    ({**BY_REF, "after": ZERO}, GITLAB, []),
    ({}, ("X-Gitlab-Event", "Note Hook"), []),
    (CLOUD, BITBUCKET, [MAIN, V1]),
    (SERVER, BITBUCKET_SERVER, [MAIN]),
    ({"test": True}, ("X-Event-Key", "diagnostics:ping"), []),
]


@pytest.mark.parametrize(("shape", "event", "expected"), CASES)
def test_pushed_refs_are_read_from_the_payload(shape, event, expected):
    assert parse_trigger(*call(shape, event), SECRET) == expected


@pytest.mark.parametrize("event", [GITHUB, GITLAB, BITBUCKET, BITBUCKET_SERVER])
def test_a_wrong_secret(event):
    with pytest.raises(InvalidTriggerSignature):
        parse_trigger(*call(BY_REF, event, secret="other"), SECRET)


@pytest.mark.parametrize("event", [GITHUB, BITBUCKET])
def test_a_changed_body(event):
    headers, body = call(BY_REF, event)
    with pytest.raises(InvalidTriggerSignature):
        parse_trigger(headers, body.replace(b"main", b"evil"), SECRET)


@pytest.mark.parametrize(
    "headers",
    [
        {},
        {"X-GitHub-Event": "push"},
        {"X-GitHub-Event": "push", "X-Hub-Signature-256": ""},
        {"X-GitHub-Event": "push", "X-Hub-Signature-256": "sha256="},
        {"X-GitHub-Event": "push", "X-Gitlab-Token": SECRET},
        {"X-GitHub-Event": "push", "X-Hub-Signature": f"sha1={SHA1}"},
        {"X-Gitlab-Event": "Push Hook"},
        {"X-Gitlab-Event": "Push Hook", "X-Gitlab-Token": ""},
        {"X-Gitlab-Event": "Push Hook", "X-Gitlab-Token": "s3cre\u0301t"},
        {"X-Gitlab-Token": SECRET},
    ],
)
def test_a_missing_signature(headers):
    with pytest.raises(InvalidTriggerSignature):
        parse_trigger(headers, json.dumps(BY_REF).encode(), SECRET)


@pytest.mark.parametrize(
    ("event", "body"),
    [
        (GITHUB, b"{"),
        (GITHUB, b"[]"),
        (GITHUB, b"{}"),
        (GITLAB, b"null"),
        (BITBUCKET, b'{"push": 1}'),
        (BITBUCKET, b'{"push": {"changes": [1]}}'),
        (BITBUCKET_SERVER, b'{"changes": [{}]}'),
        (GITHUB, b"\xff\xfe"),
    ],
)
def test_payloads_that_can_t_be_read(event, body):
    with pytest.raises(BadPayload):
        parse_trigger(*call(body, event), SECRET)
