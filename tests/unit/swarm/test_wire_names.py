"""Nodes of released versions rely on these names, whatever the classes are called."""

import json
from typing import get_args

import pytest

from sampan import errors
from sampan.swarm import messages
from sampan.swarm.peer import error_codec
from sampan.swarm.store.interface import NoQuorum, OutOfDate


def test_messages_keep_their_released_tags():
    tags = {message.__struct_config__.tag for message in get_args(messages.ManagerMessage)}
    assert tags == {
        *("alive", "assigned", "barrier", "goodbye", "logsunwanted", "logswanted"),
        *("managers", "myself", "welcome"),
    }


@pytest.mark.parametrize(
    ("error", "kind", "status"),
    [
        (NoQuorum(), "NoQuorum", 503),
        (OutOfDate(), "OutOfDate", 409),
        (errors.InvalidArgument("reason"), "InvalidArgument", 400),
        (errors.NotFound("reason"), "NotFound", 404),
        (errors.AlreadyExists("reason"), "AlreadyExists", 409),
        (errors.Conflict("reason"), "Conflict", 409),
        (errors.Denied("reason"), "Denied", 403),
        (errors.Unauthenticated("reason"), "Unauthenticated", 401),
        (errors.Unavailable("reason"), "Unavailable", 503),
        (errors.Unsupported("reason"), "Unsupported", 501),
        (errors.Cancelled("reason"), "Cancelled", 499),
        (errors.DataLoss("reason"), "DataLoss", 500),
        (errors.Internal("reason"), "Internal", 500),
    ],
)
def test_errors_keep_their_released_kinds(error, kind, status):
    sent_status, body = error_codec.encode(error)
    assert (sent_status, json.loads(body)) == (status, {"kind": kind, "message": error.message})
    received = error_codec.decode(body)
    assert (type(received), received.message) == (type(error), error.message)


def test_an_unknown_kind_of_error_is_internal():
    assert (
        type(error_codec.decode(b'{"kind": "FromTheFuture", "message": "reason"}'))
        is errors.Internal
    )
