"""Webhooks by the HTTP API: Docker Hub's pipelines (a name with addresses), and their deliveries.

A pipeline here is one webhook. Its secret is in the answer to its creation and in no other.
"""

from typing import Any

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.api.calls import ApiCall, answer, answer_empty
from sampan.hub.api.routes import ApiRoute
from sampan.hub.api.shapes import format_time
from sampan.hub.automation.rights import name_webhook_holder
from sampan.hub.automation.service import Automation
from sampan.hub.automation.webhooks import deliveries, hooks
from sampan.hub.automation.webhooks.deliveries import Delivery, DeliveryAttempt
from sampan.hub.automation.webhooks.hooks import Webhook

_REPOSITORY = "/v2/repositories/{namespace}/{repository}"
_PIPELINE = _REPOSITORY + "/webhook_pipeline"
_DELIVERIES = _PIPELINE + "/{name}/deliveries"


class _Target(msgspec.Struct, frozen=True):
    name: str = ""
    hook_url: str = ""


class _Pipeline(msgspec.Struct, frozen=True):
    name: str = ""
    expect_final_callback: bool = False
    webhooks: list[_Target] = []
    secret: str = ""


def _get_webhook(connection: Connection, call: ApiCall) -> Webhook:
    seen = call.demand(connection)
    return hooks.get_by_name(connection, seen.repository.id, call.request.match_info["name"])


def describe_pipeline(found: Webhook, *, secret: str = "") -> dict[str, Any]:
    """Return a webhook as a "pipeline" of Docker Hub's API, with `secret` if it is given."""
    shape = {
        "name": found.name,
        "slug": found.name,
        "expect_final_callback": False,
        "is_active": found.is_active,
        "creator": found.creator,
        "created": format_time(found.created_ns),
        "last_updated": format_time(found.created_ns),
        "webhooks": [{"name": found.name, "hook_url": found.url}],
    }
    return {**shape, "secret": secret} if secret else shape


def describe_delivery(
    found: Delivery, attempts: list[DeliveryAttempt] | None = None
) -> dict[str, Any]:
    """Return the API's object for a webhook delivery; `attempts` adds payload and history."""
    shape: dict[str, Any] = {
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
    if attempts is not None:
        shape["payload"] = msgspec.Raw(found.payload.encode())
        shape["history"] = [
            {
                "number": each.number,
                "started": format_time(each.started_ns),
                "latency_ms": None if each.latency_ns is None else each.latency_ns // 10**6,
                "status": each.status,
                "error": each.error,
                "response": each.response,
            }
            for each in attempts
        ]
    return shape


class WebhookEndpoints:
    def __init__(self, automation: Automation) -> None:
        self._automation = automation

    def endpoints(self) -> tuple[ApiRoute, ...]:
        one = _DELIVERIES + "/{delivery}"
        return (
            ApiRoute("GET", _REPOSITORY + "/webhooks", self.list_all, "List webhooks"),
            ApiRoute("GET", _PIPELINE, self.list_all, "List webhooks"),
            ApiRoute("POST", _PIPELINE, self.create, "Make a webhook", 201),
            ApiRoute("DELETE", _PIPELINE + "/{name}", self.remove, "Remove a webhook", 204),
            ApiRoute("POST", _PIPELINE + "/{name}/test", self.test, "Send a test", 202),
            ApiRoute("GET", _DELIVERIES, self.list_deliveries, "List deliveries"),
            ApiRoute("GET", one, self.get_delivery, "One delivery with its attempts"),
            ApiRoute("POST", one + "/replay", self.replay, "Send the payload again", 202),
        )

    async def list_all(self, call: ApiCall) -> web.Response:
        part = call.part()

        def work(connection: Connection) -> list[Webhook]:
            return hooks.list_webhooks(connection, call.demand(connection).repository.id)

        found = await call.read(work)
        chosen = part.cut(found)
        return call.page(part, len(found), [describe_pipeline(each) for each in chosen])

    async def create(self, call: ApiCall, given: _Pipeline) -> web.Response:
        if len(given.webhooks) != 1:
            raise InvalidArgument("a webhook pipeline has exactly one webhook here")
        target = given.webhooks[0]

        def work(connection: Connection) -> tuple[Webhook, str]:
            seen = call.demand(connection)
            return hooks.create(
                connection,
                seen.repository.id,
                name=given.name or target.name,
                url=target.hook_url,
                creator=name_webhook_holder(seen, call.caller),
                sealer=self._automation.sealer,
                secret=given.secret,
            )

        made, secret = await call.write(work)
        return answer(describe_pipeline(made, secret=secret), 201)

    async def remove(self, call: ApiCall) -> web.Response:
        await call.write(
            lambda connection: hooks.remove(connection, _get_webhook(connection, call))
        )
        return answer_empty()

    async def test(self, call: ApiCall) -> web.Response:
        """Queue a test delivery to the webhook, and answer with the delivery's id."""
        base = self._automation.settings.base_url

        def work(connection: Connection) -> str:
            found, who = _get_webhook(connection, call), call.account().name
            return deliveries.add_test(connection, found, who, base)

        made = await call.write(work)
        self._automation.wake()
        return answer({"id": made}, 202)

    async def list_deliveries(self, call: ApiCall) -> web.Response:
        part = call.part()

        def work(connection: Connection) -> tuple[list[Delivery], int]:
            found = _get_webhook(connection, call)
            return deliveries.list_deliveries(
                connection, found.id, limit=part.size, offset=part.offset
            )

        found, count = await call.read(work)
        return call.page(part, count, [describe_delivery(each) for each in found])

    async def get_delivery(self, call: ApiCall) -> web.Response:
        def work(connection: Connection) -> dict[str, Any]:
            hook = _get_webhook(connection, call)
            found = deliveries.get(connection, hook.id, call.text("delivery"))
            attempts = deliveries.list_attempts(connection, [found.id])[found.id]
            return describe_delivery(found, attempts)

        return answer(await call.read(work))

    async def replay(self, call: ApiCall) -> web.Response:
        """Queue a delivery's payload again, and answer with the new delivery's id."""

        def work(connection: Connection) -> str:
            hook = _get_webhook(connection, call)
            found = deliveries.get(connection, hook.id, call.text("delivery"))
            return deliveries.replay(connection, found)

        made = await call.write(work)
        self._automation.wake()
        return answer({"id": made}, 202)
