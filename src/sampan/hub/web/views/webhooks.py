"""Pages that manage a repository's webhooks and inspect, replay and test deliveries.

They require edit permission. A secret is shown only in the response that creates it.
"""

import msgspec
from sqlalchemy import Connection

from sampan.errors import AlreadyExists, Conflict, InvalidArgument
from sampan.hub.accounts.repository_access import Seen
from sampan.hub.automation.rights import can_act, name_webhook_holder
from sampan.hub.automation.webhooks import deliveries, hooks
from sampan.hub.automation.webhooks.hooks import Webhook, WebhookNotFound
from sampan.hub.web.frames import REPOSITORY, frame_repository
from sampan.hub.web.visit import Reply, WebRequest, refilling

DELIVERIES_PER_PAGE = 20


def show_all(
    visit: WebRequest, connection: Connection, made: Webhook | None = None, secret: str = ""
) -> Reply:
    """Render the repository's webhooks, with the `secret` of one that was just `created`."""
    seen = visit.demand(connection)
    listed = hooks.list_webhooks(connection, seen.repository.id)
    sent = [deliveries.list_deliveries(connection, webhook.id, limit=1)[0] for webhook in listed]
    return frame_repository(visit, connection, seen, "/webhooks")(
        "webhooks.html",
        hooks=listed,
        on={
            webhook.id
            for webhook in listed
            if can_act(connection, webhook.creator, webhook.repository_id)
        },
        last={delivery[0].webhook_id: delivery[0] for delivery in sent if delivery},
        made=made,
        secret=secret,
    )


@refilling(show_all, InvalidArgument, AlreadyExists, Conflict)
def create(visit: WebRequest, connection: Connection) -> Reply:
    seen = visit.demand(connection)
    made, secret = hooks.create(
        connection,
        seen.repository.id,
        name=visit.form["name"],
        url=visit.form["url"],
        creator=name_webhook_holder(seen, visit.caller),
        sealer=visit.services.automation.sealer,
        secret=visit.form["secret"],
    )
    return show_all(visit, connection, made, secret)


def _get_webhook(visit: WebRequest, connection: Connection) -> tuple[Seen, Webhook]:
    seen = visit.demand(connection)
    text = visit.text("id")
    if not (text.isascii() and text.isdecimal() and len(text) < 18):
        raise WebhookNotFound
    return seen, hooks.get(connection, seen.repository.id, int(text))


def show(visit: WebRequest, connection: Connection, secret: str = "") -> Reply:
    """Render one webhook with a page of its deliveries, and its new `secret`, if any."""
    asked = visit.part(DELIVERIES_PER_PAGE)
    (seen, webhook) = _get_webhook(visit, connection)
    listed, count = deliveries.list_deliveries(connection, webhook.id, **asked.window)
    attempts = deliveries.list_attempts(connection, [delivery.id for delivery in listed])
    return frame_repository(visit, connection, seen, "/webhooks")(
        "webhook.html",
        hook=webhook,
        is_on=webhook.is_active and can_act(connection, webhook.creator, webhook.repository_id),
        listed=listed,
        last={
            key: delivery_attempts[-1]
            for key, delivery_attempts in attempts.items()
            if delivery_attempts
        },
        part=asked.counted(count),
        secret=secret,
    )


def switch(visit: WebRequest, connection: Connection) -> Reply:
    """Enable or disable the webhook. Enabling makes the caller or organisation its holder."""
    seen, webhook = _get_webhook(visit, connection)
    who = name_webhook_holder(seen, visit.caller)
    hooks.switch(connection, webhook, on=visit.form["on"] == "yes", who=who)
    return visit.redirect_to(seen.repository, f"/webhooks/{webhook.id}")


def renew_secret(visit: WebRequest, connection: Connection) -> Reply:
    _, webhook = _get_webhook(visit, connection)
    secret = hooks.renew_secret(connection, webhook, visit.services.automation.sealer)
    return show(visit, connection, secret)


def remove(visit: WebRequest, connection: Connection) -> Reply:
    seen, webhook = _get_webhook(visit, connection)
    hooks.remove(connection, webhook)
    return visit.redirect_to(seen.repository, "/webhooks", "removed")


def send_test(visit: WebRequest, connection: Connection) -> Reply:
    seen, webhook = _get_webhook(visit, connection)
    base = visit.services.automation.config.url
    made = deliveries.add_test(connection, webhook, visit.caller.name, base)
    visit.wake_automation()
    return visit.redirect_to(seen.repository, f"/webhooks/{webhook.id}/deliveries/{made}", "sent")


def show_delivery(visit: WebRequest, connection: Connection) -> Reply:
    seen, webhook = _get_webhook(visit, connection)
    delivery = deliveries.get(connection, webhook.id, visit.text("delivery"))
    return frame_repository(visit, connection, seen, "/webhooks")(
        "delivery.html",
        hook=webhook,
        delivery=delivery,
        attempts=deliveries.list_attempts(connection, [delivery.id])[delivery.id],
        payload=msgspec.json.format(delivery.payload, indent=2),
    )


def replay(visit: WebRequest, connection: Connection) -> Reply:
    seen, webhook = _get_webhook(visit, connection)
    made = deliveries.replay(
        connection, deliveries.get(connection, webhook.id, visit.text("delivery"))
    )
    visit.wake_automation()
    return visit.redirect_to(seen.repository, f"/webhooks/{webhook.id}/deliveries/{made}", "sent")


_BASE = REPOSITORY + "/webhooks"
ROUTES = (
    ("GET", _BASE, show_all),
    ("POST", _BASE, create),
    ("GET", _BASE + "/{id}", show),
    ("POST", _BASE + "/{id}/switch", switch),
    ("POST", _BASE + "/{id}/secret", renew_secret),
    ("POST", _BASE + "/{id}/remove", remove),
    ("POST", _BASE + "/{id}/test", send_test),
    ("GET", _BASE + "/{id}/deliveries/{delivery}", show_delivery),
    ("POST", _BASE + "/{id}/deliveries/{delivery}/replay", replay),
)
