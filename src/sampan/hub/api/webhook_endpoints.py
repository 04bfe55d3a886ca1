"""Webhooks by the HTTP API: Docker Hub's pipelines (a name with addresses), and their deliveries.

A pipeline here is one webhook. Its secret is in the answer to its creation and in no other.
"""

import msgspec
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.api.calls import ApiCall, Json
from sampan.hub.api.shapes import format_time
from sampan.hub.automation.rights import name_webhook_holder
from sampan.hub.automation.webhooks import deliveries, hooks
from sampan.hub.automation.webhooks.deliveries import Delivery
from sampan.hub.automation.webhooks.hooks import Webhook


class _Target(msgspec.Struct, frozen=True):
    name: str = ""
    hook_url: str = ""


class _Pipeline(msgspec.Struct, frozen=True):
    name: str = ""
    expect_final_callback: bool = False
    webhooks: list[_Target] = []
    secret: str = ""


def _get_webhook(call: ApiCall, connection: Connection) -> Webhook:
    seen = call.demand(connection)
    return hooks.get_by_name(connection, seen.repository.id, call.request.match_info["name"])


def describe_pipeline(found: Webhook) -> Json:
    return {
        "name": found.name,
        "slug": found.name,
        "expect_final_callback": False,
        "is_active": found.is_active,
        "creator": found.creator,
        "created": format_time(found.created_ns),
        "last_updated": format_time(found.created_ns),
        "webhooks": [{"name": found.name, "hook_url": found.url}],
    }


def describe_delivery(found: Delivery) -> Json:
    return {
        "id": found.id,
        "event": found.event,
        "tag": found.tag,
        "state": found.state,
        "attempts": found.attempts,
        "created": format_time(found.created_ns),
        "next_try": format_time(found.next_try_ns),
        "finished": format_time(found.finished_ns),
        "replay_of": found.replay_of,
    }


def list_all(call: ApiCall, connection: Connection) -> Json:
    found = hooks.list_webhooks(connection, call.demand(connection).repository.id)
    return call.cut_page(found, describe_pipeline)


def create(call: ApiCall, connection: Connection, given: _Pipeline) -> Json:
    if len(given.webhooks) != 1:
        raise InvalidArgument("a webhook pipeline has exactly one webhook here")
    seen, target = call.demand(connection), given.webhooks[0]
    made, secret = hooks.create(
        connection,
        seen.repository.id,
        name=given.name or target.name,
        url=target.hook_url,
        creator=name_webhook_holder(seen, call.caller),
        sealer=call.services.automation.sealer,
        secret=given.secret,
    )
    return describe_pipeline(made) | {"secret": secret}


def remove(call: ApiCall, connection: Connection) -> None:
    hooks.remove(connection, _get_webhook(call, connection))


def send_test(call: ApiCall, connection: Connection) -> Json:
    found, base = _get_webhook(call, connection), call.services.automation.config.url
    call.wake_automation()
    return {"id": deliveries.add_test(connection, found, call.caller.name, base)}


def list_deliveries(call: ApiCall, connection: Connection) -> Json:
    part, hook = call.part(), _get_webhook(call, connection)
    found, count = deliveries.list_deliveries(connection, hook.id, **part.window)
    return call.page(part, count, map(describe_delivery, found))


def get_delivery(call: ApiCall, connection: Connection) -> Json:
    found = deliveries.get(connection, _get_webhook(call, connection).id, call.text("delivery"))
    history = [
        {
            "number": each.number,
            "started": format_time(each.started_ns),
            "latency_ms": None if each.latency_ns is None else each.latency_ns // 10**6,
            "status": each.status,
            "error": each.error,
            "response": each.response,
        }
        for each in deliveries.list_attempts(connection, [found.id])[found.id]
    ]
    payload = msgspec.Raw(found.payload.encode())
    return describe_delivery(found) | {"payload": payload, "history": history}


def replay(call: ApiCall, connection: Connection) -> Json:
    found = deliveries.get(connection, _get_webhook(call, connection).id, call.text("delivery"))
    call.wake_automation()
    return {"id": deliveries.replay(connection, found)}
