"""How a repository is built: its source's address and key, rules, arguments, what triggers it.

Every view requires the edit right and a linked source. Saving redirects to the settings page.
"""

from collections.abc import Mapping

from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.accounts.repository_access import HubRepository
from sampan.hub.automation.builds import sources
from sampan.hub.automation.builds.rules import BRANCH, TAG, BuildRule
from sampan.hub.automation.builds.sources import POLL_CHOICES_S
from sampan.hub.web.frames import REPOSITORY_PAGE, make_repository_renderer
from sampan.hub.web.web_request import ViewResult, WebRequest, rerender_on_error

POLL_LABELS = dict(
    zip(
        POLL_CHOICES_S,
        ("Never", "Every minute", "Every 5 minutes", "Every 15 minutes", "Every hour", "Daily"),
        strict=True,
    )
)
EMPTY_ROWS = 2
_SETTINGS_PATH = "/builds/settings"


def read_rules(form: Mapping[str, str]) -> list[BuildRule]:
    """Read the rules from the editor's rows, in order, without validating them.

    Skips rows without a source or marked for removal. Stops at the first missing row, or after 200.
    """
    build_rules = []
    for row in range(200):
        if f"source-{row}" not in form:
            break
        if form[f"source-{row}"] and form.get(f"remove-{row}") != "yes":
            build_rules.append(
                BuildRule(
                    form.get(f"type-{row}", BRANCH),
                    form[f"source-{row}"],
                    form.get(f"tag-{row}", ""),
                    form.get(f"dockerfile-{row}", ""),
                    form.get(f"context-{row}", ""),
                    form.get(f"autobuild-{row}") == "yes",
                    form.get(f"caching-{row}") == "yes",
                )
            )
    return build_rules


def show(request: WebRequest, connection: Connection) -> ViewResult:
    """Render the build settings with the decrypted arguments and trigger secret.

    A rejected form keeps its rules or arguments.
    """
    visible = request.require_right(connection)
    cipher = request.services.automation.cipher
    source = sources.get(connection, visible.repository.id)
    rules = read_rules(request.form)
    if "source-0" not in request.form:
        rules = sources.list_rules(connection, visible.repository.id)
    arguments = sources.read_arguments(source, cipher)
    return make_repository_renderer(request, connection, visible, "/builds")(
        "build_settings.html",
        source=source,
        arguments=request.form.get(
            "arguments", "".join(f"{key}={arguments[key]}\n" for key in arguments)
        ),
        rows=[*rules, *[BuildRule(BRANCH, "", "", "", "/")] * EMPTY_ROWS],
        kinds=(BRANCH, TAG),
        polls=POLL_LABELS,
        trigger_url=f"{request.base_url}/hooks/{source.trigger_id}",
        trigger_secret=cipher.decrypt(source.trigger_secret),
    )


def _get_linked_repository(request: WebRequest, connection: Connection) -> HubRepository:
    """Return the path's repository after checking edit permission.

    Raises SourceNotLinked if unlinked.
    """
    repository = request.require_right(connection).repository
    sources.get(connection, repository.id)
    return repository


@rerender_on_error(show, InvalidArgument)
def set_rules(request: WebRequest, connection: Connection) -> ViewResult:
    """Replace the build rules with the form's rows, and write an audit entry."""
    repository = _get_linked_repository(request, connection)
    sources.set_rules(connection, repository.id, read_rules(request.form))
    return request.redirect_to_repository(repository, _SETTINGS_PATH)


@rerender_on_error(show, InvalidArgument)
def set_arguments(request: WebRequest, connection: Connection) -> ViewResult:
    """Replace the build arguments with the form's NAME=value lines, stored encrypted."""
    repository = _get_linked_repository(request, connection)
    cipher = request.services.automation.cipher
    arguments = sources.parse_arguments(request.form["arguments"])
    sources.set_arguments(connection, repository.id, arguments, cipher)
    return request.redirect_to_repository(repository, _SETTINGS_PATH)


def set_poll_interval(request: WebRequest, connection: Connection) -> ViewResult:
    """Save the form's polling interval. Raises InvalidArgument unless it is in POLL_CHOICES_S."""
    repository = _get_linked_repository(request, connection)
    text = request.form["poll"]
    sources.set_poll_interval(connection, repository.id, int(text) if text.isdecimal() else -1)
    return request.redirect_to_repository(repository, _SETTINGS_PATH)


def rotate_trigger_secret(request: WebRequest, connection: Connection) -> ViewResult:
    repository = _get_linked_repository(request, connection)
    sources.rotate_trigger_secret(connection, repository.id, request.services.automation.cipher)
    return request.redirect_to_repository(repository, _SETTINGS_PATH)


def unlink(request: WebRequest, connection: Connection) -> ViewResult:
    """Remove the source but keep its builds, and redirect to the list of builds."""
    repository = request.require_right(connection).repository
    sources.unlink(connection, repository.id)
    return request.redirect_to_repository(repository, "/builds", "removed")


_BASE = REPOSITORY_PAGE + _SETTINGS_PATH
ROUTES = (
    ("GET", _BASE, show),
    ("POST", _BASE + "/rules", set_rules),
    ("POST", _BASE + "/arguments", set_arguments),
    ("POST", _BASE + "/poll", set_poll_interval),
    ("POST", _BASE + "/trigger", rotate_trigger_secret),
    ("POST", _BASE + "/unlink", unlink),
)
