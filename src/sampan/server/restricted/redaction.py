"""Redact the fields of a JSON response that can hold environment variables or files.

This includes commands, since Compose interpolates environment variables into them (`--requirepass
${PASSWORD}`), errors, which quote commands, health check output, and log and volume driver options.
Fields keep their types, so clients can still decode them. Labels are retained because proxies need
them, except our labels for a dump command and a site login.

Streams are written by their handlers: those of events and logs look at `EngineCall.is_restricted`.
"""

from collections.abc import Callable
from typing import Any

import msgspec
from aiohttp import web
from msgspec.structs import replace

from sampan.engine.events import EngineEvent
from sampan.errors import Internal, SampanError
from sampan.server.call import JSON
from sampan.server.errors import STATUS_BY_ERROR
from sampan.wire.extensions.labels import BACKUP_DUMP, DOMAIN_LOGIN, guess_key
from sampan.wire.recorder.arguments import hide_arguments
from sampan.wire.recorder.records import EvidenceNote

_SECRET_FIELDS = frozenset(
    {"Env", "HttpProxy", "HttpsProxy", "NoProxy"}
    | {"Args", "Cmd", "Command", "Entrypoint", "OnBuild", "Path", "Shell", "Test"}
    | {"Output", "Err", "Error"}
)
_SECRET_FIELD_BY_PARENT = {"LogConfig": "Config", "LogDriver": "Options", "DriverConfig": "Options"}


def redact(response: web.StreamResponse) -> web.StreamResponse:
    """Redact a buffered JSON response in place and return it; streams pass unchanged."""
    return _edit_document(response, _clear_secrets)


def redact_report(response: web.StreamResponse) -> web.StreamResponse:
    """Redact a response of the level `diagnose`, which retains errors and suggested commands."""
    return _edit_document(response, _clear_arguments)


def _clear_arguments(node: object) -> None:
    """Recursively remove argument vectors, quoted command lines and the quotes of notes."""
    if not isinstance(node, dict | list):
        return
    # Any: the keys of a JSON object, or the indexes of an array.
    entries: list[tuple[Any, object]] = list(
        node.items() if isinstance(node, dict) else enumerate(node)
    )
    for key, value in entries:
        if isinstance(value, str):
            node[key] = hide_arguments(value)
        elif key == "Invocation" and "Subject" in node:  # elsewhere, a key may be a service's name
            node[key] = []
        elif key == "Notes" and "Subject" in node:
            node[key] = [note.drop_quote() for note in msgspec.convert(value, list[EvidenceNote])]
        else:
            _clear_arguments(value)


def _edit_document(
    response: web.StreamResponse, edit: Callable[[object], None]
) -> web.StreamResponse:
    if isinstance(response, web.Response) and response.body and response.content_type == JSON:
        assert isinstance(response.body, bytes | bytearray)
        document = msgspec.json.decode(response.body)
        edit(document)
        response.body = msgspec.json.encode(document) + b"\n"
    return response


def redact_event(event: EngineEvent) -> EngineEvent:
    """Return the event without exec commands, secret labels and error texts.

    An error text may quote a container's output.
    """
    action_name, colon, _ = event.action.partition(":")
    action = f"{action_name}: " if colon and action_name.startswith("exec_") else event.action
    attributes = {
        key: text for key, text in event.attributes.items() if key not in {"error", "reason"}
    }
    _clear_secret_labels(attributes)
    return replace(event, action=action, attributes=attributes)


def redact_error(error: SampanError) -> SampanError:
    """Return a new error with the same HTTP status and a fixed, generic message."""
    kind = next((kind for kind in type(error).__mro__ if kind in STATUS_BY_ERROR), Internal)
    return kind("the request failed; only the full socket shows why")


def _clear_secret_labels(labels: dict[str, str]) -> None:
    """Blank the values of the backup dump and domain login labels, in place."""
    for key in labels:
        if "sampan" in key.lower() and guess_key(key) in {BACKUP_DUMP, DOMAIN_LOGIN}:
            labels[key] = ""


def _clear_secrets(node: object, name: str = "") -> None:
    """Recursively replace the secret fields of `node` with empty values; `name` is its key.

    Also clears volume and driver options, and secret labels. Skips everything under `Networks`.
    """
    if isinstance(node, list):
        for element in node:
            _clear_secrets(element, name)
    elif isinstance(node, dict) and name == "Labels":
        _clear_secret_labels(node)
    elif isinstance(node, dict) and name != "Networks":  # its keys are arbitrary network names
        # An object with a `Mountpoint` is a volume.
        options_key = "Options" if "Mountpoint" in node else _SECRET_FIELD_BY_PARENT.get(name)
        for key, value in node.items():
            if key in _SECRET_FIELDS or key == options_key:
                node[key] = type(value)()
            else:
                _clear_secrets(value, key)
