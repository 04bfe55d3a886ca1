"""Webhooks of a repository: list, make, switch, remove; their deliveries, details, replay, test.

For whoever may change the repository's settings. A secret is in the page that answers to its
making, and in no other.
"""

from typing import Any

import msgspec
from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import AlreadyExists, Conflict, InvalidArgument
from sampan.hub.accounts.repository_access import HubRepository
from sampan.hub.automation.rights import can_act, name_webhook_holder
from sampan.hub.automation.service import Automation
from sampan.hub.automation.webhooks import deliveries, hooks
from sampan.hub.automation.webhooks.hooks import Webhook, WebhookNotFound
from sampan.hub.exchange import Paging
from sampan.hub.web.pages import make_repository_path
from sampan.hub.web.routes import SiteRoute
from sampan.hub.web.views.repository import make_frame
from sampan.hub.web.visit import Visit

DELIVERIES_PER_PAGE = 20
_BASE = "/r/{namespace}/{repository}/webhooks"


def _make_path(repository: HubRepository, found: Webhook | None = None, tail: str = "") -> str:
    """Return the URL path of the repository's webhooks, or of the webhook `found` plus `tail`."""
    return make_repository_path(repository, f"/webhooks/{found.id}{tail}" if found else "/webhooks")


def _read_number(visit: Visit, name: str) -> int:
    """Return the URL's part `name` as a number, or raise WebhookNotFound."""
    text = visit.text(name)
    if not (text.isascii() and text.isdecimal() and len(text) < 18):
        raise WebhookNotFound
    return int(text)


def _get_webhook(connection: Connection, visit: Visit) -> tuple[dict[str, Any], Webhook]:
    """Return the template values of the page's head, and the webhook in the path."""
    seen = visit.demand(connection)
    found = hooks.get(connection, seen.repository.id, _read_number(visit, "id"))
    return make_frame(connection, visit, seen, "webhooks"), found


class WebhookPages:
    def __init__(self, automation: Automation) -> None:
        self._automation = automation

    def routes(self) -> tuple[SiteRoute, ...]:
        one = _BASE + "/{id}"
        return (
            ("GET", _BASE, self.show_all),
            ("POST", _BASE, self.create),
            ("GET", one, self.show),
            ("POST", one + "/switch", self.switch),
            ("POST", one + "/secret", self.renew_secret),
            ("POST", one + "/remove", self.remove),
            ("POST", one + "/test", self.test),
            ("GET", one + "/deliveries/{delivery}", self.show_delivery),
            ("POST", one + "/deliveries/{delivery}/replay", self.replay),
        )

    async def show_all(
        self,
        visit: Visit,
        *,
        status: int = 200,
        wrong: str = "",
        made: Webhook | None = None,
        secret: str = "",
        given: dict[str, str] | None = None,
    ) -> web.Response:
        """Render the repository's webhooks, with the `secret` of one that was just `made`."""

        def work(connection: Connection) -> dict[str, Any]:
            seen = visit.demand(connection)
            listed = hooks.list_webhooks(connection, seen.repository.id)
            last = {each.id: deliveries.list_deliveries(connection, each.id, limit=1)[0]
                    for each in listed}  # fmt: skip
            return {
                **make_frame(connection, visit, seen, "webhooks"),
                "hooks": listed,
                "on": {
                    each.id
                    for each in listed
                    if can_act(connection, each.creator, each.repository_id)
                },
                "last": {key: found[0] for key, found in last.items() if found},
            }

        values = await visit.read(work)
        shown = {"name": "", "url": "", **(given or {})}
        return visit.render(
            "webhooks.html",
            status=status,
            wrong=wrong,
            made=made,
            secret=secret,
            given=shown,
            **values,
        )

    async def create(self, visit: Visit) -> web.StreamResponse:
        form = await visit.form()
        given = {"name": form.get("name", ""), "url": form.get("url", "")}

        def work(connection: Connection) -> tuple[Webhook, str]:
            seen = visit.demand(connection)
            return hooks.create(
                connection,
                seen.repository.id,
                creator=name_webhook_holder(seen, visit.caller),
                sealer=self._automation.sealer,
                secret=form.get("secret", ""),
                **given,
            )

        try:
            made, secret = await visit.write(work)
        except (InvalidArgument, AlreadyExists, Conflict) as error:
            return await self.show_all(visit, status=400, wrong=error.message, given=given)
        return await self.show_all(visit, made=made, secret=secret)

    async def show(self, visit: Visit, *, secret: str = "") -> web.Response:
        """Render one webhook with a page of its deliveries, and its new `secret`, if any."""
        asked = visit.part(DELIVERIES_PER_PAGE)

        def work(connection: Connection) -> dict[str, Any]:
            values, found = _get_webhook(connection, visit)
            listed, count = deliveries.list_deliveries(
                connection, found.id, limit=asked.size, offset=asked.offset
            )
            attempts = deliveries.list_attempts(connection, [each.id for each in listed])
            last = {key: each[-1] for key, each in attempts.items() if each}
            part = Paging(asked.page, asked.size, count)
            return {
                **values,
                "hook": found,
                "is_on": found.is_active
                and can_act(connection, found.creator, found.repository_id),
                "listed": listed,
                "last": last,
                "part": part,
            }

        return visit.render("webhook.html", secret=secret, **await visit.read(work))

    async def switch(self, visit: Visit) -> web.StreamResponse:
        """Activate or deactivate the webhook."""
        form = await visit.form()

        def work(connection: Connection) -> str:
            values, found = _get_webhook(connection, visit)
            who = name_webhook_holder(values["seen"], visit.caller)
            hooks.switch(connection, found, on=form.get("on") == "yes", who=who)
            return _make_path(values["repository"], found)

        return visit.redirect(await visit.write(work), note="saved")

    async def renew_secret(self, visit: Visit) -> web.StreamResponse:
        """Replace the secret and show it, which no later page does."""
        await visit.form()

        def work(connection: Connection) -> str:
            _, found = _get_webhook(connection, visit)
            return hooks.renew_secret(connection, found, self._automation.sealer)

        return await self.show(visit, secret=await visit.write(work))

    async def remove(self, visit: Visit) -> web.StreamResponse:
        await visit.form()

        def work(connection: Connection) -> str:
            values, found = _get_webhook(connection, visit)
            hooks.remove(connection, found)
            return _make_path(values["repository"])

        return visit.redirect(await visit.write(work), note="removed")

    async def test(self, visit: Visit) -> web.StreamResponse:
        """Queue a test delivery to the webhook, and redirect to the delivery."""
        await visit.form()
        base, who = self._automation.settings.base_url, visit.account().name

        def work(connection: Connection) -> str:
            values, found = _get_webhook(connection, visit)
            made = deliveries.add_test(connection, found, who, base)
            return _make_path(values["repository"], found, f"/deliveries/{made}")

        path = await visit.write(work)
        self._automation.wake()
        return visit.redirect(path, note="sent")

    async def show_delivery(self, visit: Visit) -> web.StreamResponse:
        def work(connection: Connection) -> dict[str, Any]:
            values, found = _get_webhook(connection, visit)
            delivery = deliveries.get(connection, found.id, visit.text("delivery"))
            attempts = deliveries.list_attempts(connection, [delivery.id])[delivery.id]
            payload = msgspec.json.format(delivery.payload, indent=2)
            return {
                **values,
                "hook": found,
                "delivery": delivery,
                "attempts": attempts,
                "payload": payload,
            }

        return visit.render("delivery.html", **await visit.read(work))

    async def replay(self, visit: Visit) -> web.StreamResponse:
        """Queue a delivery's payload again, and redirect to the new delivery."""
        await visit.form()

        def work(connection: Connection) -> str:
            values, found = _get_webhook(connection, visit)
            delivery = deliveries.get(connection, found.id, visit.text("delivery"))
            made = deliveries.replay(connection, delivery)
            return _make_path(values["repository"], found, f"/deliveries/{made}")

        path = await visit.write(work)
        self._automation.wake()
        return visit.redirect(path, note="sent")
