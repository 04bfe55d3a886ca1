"""Pages that manage a repository's webhooks and inspect, replay and test deliveries.

They require edit permission. A secret is shown only in the response that creates it.
"""

import msgspec
from sqlalchemy import Connection

from sampan.errors import AlreadyExists, Conflict, InvalidArgument
from sampan.hub.accounts.repository_access import VisibleRepository
from sampan.hub.automation.rights import can_act, choose_webhook_holder
from sampan.hub.automation.webhooks import deliveries, hooks
from sampan.hub.automation.webhooks.hooks import Webhook, WebhookNotFound
from sampan.hub.web.frames import REPOSITORY_PAGE, make_repository_renderer
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error

DELIVERIES_PER_PAGE = 20


def show_all(
    request: WebRequest, connection: Connection, created: Webhook | None = None, secret: str = ""
) -> ViewResult:
    """Render the webhooks, each with its last delivery and whether its holder may still act.

    Also shows the `secret` of one that was just `created`.
    """
    visible = request.require_right(connection)
    webhooks = hooks.list_webhooks(connection, visible.repository.id)
    latest = [
        deliveries.list_deliveries(connection, webhook.id, limit=1)[0] for webhook in webhooks
    ]
    return make_repository_renderer(request, connection, visible, "/webhooks")(
        "webhooks.html",
        hooks=webhooks,
        on={
            webhook.id
            for webhook in webhooks
            if can_act(connection, webhook.creator, webhook.repository_id)
        },
        last={delivery[0].webhook_id: delivery[0] for delivery in latest if delivery},
        made=created,
        secret=secret,
    )


@rerender_on_error(show_all, InvalidArgument, AlreadyExists, Conflict)
def create(request: WebRequest, connection: Connection) -> ViewResult:
    """Create the form's webhook, and render the list with its secret."""
    visible = request.require_right(connection)
    webhook, secret = hooks.create(
        connection,
        visible.repository.id,
        name=request.form["name"],
        url=request.form["url"],
        creator=choose_webhook_holder(visible, request.caller),
        cipher=request.services.automation.cipher,
        secret=request.form["secret"],
    )
    return show_all(request, connection, webhook, secret)


def _get_webhook(request: WebRequest, connection: Connection) -> tuple[VisibleRepository, Webhook]:
    """Check the edit right; return the path's repository and webhook. Raises WebhookNotFound."""
    visible = request.require_right(connection)
    text = request.get_path_param("id")
    if not (text.isascii() and text.isdecimal() and len(text) < 18):
        raise WebhookNotFound
    return visible, hooks.get(connection, visible.repository.id, int(text))


def show(request: WebRequest, connection: Connection, secret: str = "") -> ViewResult:
    """Render one webhook with a page of its deliveries, and its new `secret`, if any."""
    paging = request.parse_paging(DELIVERIES_PER_PAGE)
    (visible, webhook) = _get_webhook(request, connection)
    page, count = deliveries.list_deliveries(connection, webhook.id, **paging.limit_offset)
    attempts = deliveries.list_attempts(connection, [delivery.id for delivery in page])
    return make_repository_renderer(request, connection, visible, "/webhooks")(
        "webhook.html",
        hook=webhook,
        is_on=webhook.is_active and can_act(connection, webhook.creator, webhook.repository_id),
        listed=page,
        last={
            key: delivery_attempts[-1]
            for key, delivery_attempts in attempts.items()
            if delivery_attempts
        },
        part=paging.with_count(count),
        secret=secret,
    )


def set_enabled(request: WebRequest, connection: Connection) -> ViewResult:
    """Enable or disable the webhook. Enabling makes the caller or organisation its holder."""
    visible, webhook = _get_webhook(request, connection)
    holder = choose_webhook_holder(visible, request.caller)
    hooks.set_enabled(connection, webhook, enabled=request.form["on"] == "yes", holder=holder)
    return request.redirect_to_repository(visible.repository, f"/webhooks/{webhook.id}")


def rotate_secret(request: WebRequest, connection: Connection) -> ViewResult:
    """Replace the webhook's secret, and render its page with the new secret."""
    _, webhook = _get_webhook(request, connection)
    secret = hooks.rotate_secret(connection, webhook, request.services.automation.cipher)
    return show(request, connection, secret)


def remove(request: WebRequest, connection: Connection) -> ViewResult:
    """Delete the webhook with its deliveries, and redirect to the list."""
    visible, webhook = _get_webhook(request, connection)
    hooks.remove(connection, webhook)
    return request.redirect_to_repository(visible.repository, "/webhooks", "removed")


def send_test(request: WebRequest, connection: Connection) -> ViewResult:
    """Queue a test delivery, wake the dispatcher, and redirect to the delivery's page."""
    visible, webhook = _get_webhook(request, connection)
    base_url = request.services.automation.config.url
    delivery_id = deliveries.enqueue_test(connection, webhook, request.caller.name, base_url)
    request.wake_automation()
    return request.redirect_to_repository(
        visible.repository, f"/webhooks/{webhook.id}/deliveries/{delivery_id}", "sent"
    )


def show_delivery(request: WebRequest, connection: Connection) -> ViewResult:
    """Render one delivery with its attempts and its indented JSON payload."""
    visible, webhook = _get_webhook(request, connection)
    delivery = deliveries.get(connection, webhook.id, request.get_path_param("delivery"))
    return make_repository_renderer(request, connection, visible, "/webhooks")(
        "delivery.html",
        hook=webhook,
        delivery=delivery,
        attempts=deliveries.list_attempts(connection, [delivery.id])[delivery.id],
        payload=msgspec.json.format(delivery.payload, indent=2),
    )


def replay(request: WebRequest, connection: Connection) -> ViewResult:
    """Queue the same payload again, wake the dispatcher, and redirect to the new delivery."""
    visible, webhook = _get_webhook(request, connection)
    delivery_id = deliveries.replay(
        connection, deliveries.get(connection, webhook.id, request.get_path_param("delivery"))
    )
    request.wake_automation()
    return request.redirect_to_repository(
        visible.repository, f"/webhooks/{webhook.id}/deliveries/{delivery_id}", "sent"
    )


_BASE = REPOSITORY_PAGE + "/webhooks"
ROUTES = (
    ("GET", _BASE, show_all),
    ("POST", _BASE, create),
    ("GET", _BASE + "/{id}", show),
    ("POST", _BASE + "/{id}/switch", set_enabled),
    ("POST", _BASE + "/{id}/secret", rotate_secret),
    ("POST", _BASE + "/{id}/remove", remove),
    ("POST", _BASE + "/{id}/test", send_test),
    ("GET", _BASE + "/{id}/deliveries/{delivery}", show_delivery),
    ("POST", _BASE + "/{id}/deliveries/{delivery}/replay", replay),
)
