"""Webhook endpoints: Docker Hub's pipelines (a name with URLs), and their deliveries.

A pipeline here is one webhook. Its secret is returned only at creation. Every endpoint requires the
edit right on the path's repository.
"""

import msgspec
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.api.calls import ApiCall, Json
from sampan.hub.api.serializers import format_time
from sampan.hub.automation.rights import choose_webhook_holder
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
    """Check the edit right and return the path's webhook. Raises NotFound if it is unknown."""
    visible = call.require_right(connection)
    return hooks.get_by_name(connection, visible.repository.id, call.request.match_info["name"])


def describe_pipeline(webhook: Webhook) -> Json:
    """Describe a webhook as a Docker Hub pipeline with one target, without its secret."""
    return {
        "name": webhook.name,
        "slug": webhook.name,
        "expect_final_callback": False,
        "is_active": webhook.is_active,
        "creator": webhook.creator,
        "created": format_time(webhook.created_ns),
        "last_updated": format_time(webhook.created_ns),
        "webhooks": [{"name": webhook.name, "hook_url": webhook.url}],
    }


def describe_delivery(delivery: Delivery) -> Json:
    return {
        "id": delivery.id,
        "event": delivery.event,
        "tag": delivery.tag,
        "state": delivery.state,
        "attempts": delivery.attempts,
        "created": format_time(delivery.created_ns),
        "next_try": format_time(delivery.next_try_ns),
        "finished": format_time(delivery.finished_ns),
        "replay_of": delivery.replay_of,
    }


def list_all(call: ApiCall, connection: Connection) -> Json:
    """Describe a page of the repository's webhooks as pipelines."""
    webhooks = hooks.list_webhooks(connection, call.require_right(connection).repository.id)
    return call.paginate(webhooks, describe_pipeline)


def create(call: ApiCall, connection: Connection, body: _Pipeline) -> Json:
    """Create a webhook and describe it with its `secret`.

    The name defaults to the target's. Raises InvalidArgument unless there is exactly one target.
    """
    if len(body.webhooks) != 1:
        raise InvalidArgument("a webhook pipeline has exactly one webhook here")
    visible = call.require_right(connection)
    target = body.webhooks[0]
    webhook, secret = hooks.create(
        connection,
        visible.repository.id,
        name=body.name or target.name,
        url=target.hook_url,
        creator=choose_webhook_holder(visible, call.caller),
        cipher=call.services.automation.cipher,
        secret=body.secret,
    )
    return describe_pipeline(webhook) | {"secret": secret}


def remove(call: ApiCall, connection: Connection) -> None:
    """Delete the path's webhook and its deliveries, with an audit entry. Raises NotFound."""
    hooks.remove(connection, _get_webhook(call, connection))


def send_test(call: ApiCall, connection: Connection) -> Json:
    """Queue a test delivery, wake the dispatcher after the commit, and return `{"id"}`."""
    webhook = _get_webhook(call, connection)
    base = call.services.automation.config.url
    call.wake_automation()
    return {"id": deliveries.enqueue_test(connection, webhook, call.caller.name, base)}


def list_deliveries(call: ApiCall, connection: Connection) -> Json:
    """Describe a page of the webhook's deliveries, without payloads."""
    paging = call.parse_paging()
    hook = _get_webhook(call, connection)
    listed_deliveries, count = deliveries.list_deliveries(
        connection, hook.id, **paging.limit_offset
    )
    return call.page(paging, count, map(describe_delivery, listed_deliveries))


def get_delivery(call: ApiCall, connection: Connection) -> Json:
    """Describe the path's delivery, with its JSON `payload` and its attempts in `history`."""
    delivery = deliveries.get(
        connection, _get_webhook(call, connection).id, call.get_path_param("delivery")
    )
    history = [
        {
            "number": attempt.number,
            "started": format_time(attempt.started_ns),
            "latency_ms": None if attempt.latency_ns is None else attempt.latency_ns // 10**6,
            "status": attempt.status,
            "error": attempt.error,
            "response": attempt.response,
        }
        for attempt in deliveries.list_attempts(connection, [delivery.id])[delivery.id]
    ]
    payload = msgspec.Raw(delivery.payload.encode())
    return describe_delivery(delivery) | {"payload": payload, "history": history}


def replay(call: ApiCall, connection: Connection) -> Json:
    """Queue a new delivery of the same payload, wake the dispatcher, and return `{"id"}`."""
    delivery = deliveries.get(
        connection, _get_webhook(call, connection).id, call.get_path_param("delivery")
    )
    call.wake_automation()
    return {"id": deliveries.replay(connection, delivery)}
