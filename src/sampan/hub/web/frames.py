"""Renderers for pages with the header and tabs of a repository, organisation or account."""

from functools import partial

from sqlalchemy import Connection

from sampan.hub.accounts import organisations, users
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.accounts.permissions import Right
from sampan.hub.accounts.repository_access import VisibleRepository
from sampan.hub.repositories import catalog
from sampan.hub.web.web_request import Page, WebRequest

REPOSITORY_PAGE = "/r/{namespace}/{repository}"
ORGANISATION_PAGE = "/u/{org_name}"
# Tab titles by path suffix. The first two are shown to everybody who can see the repository.
_TABS = {
    "": "Overview",
    "/tags": "Tags",
    "/builds": "Builds",
    "/webhooks": "Webhooks",
    "/collaborators": "Collaborators",
    "/rules": "Rules",
    "/settings": "Settings",
}


def make_repository_renderer(
    request: WebRequest, connection: Connection, visible: VisibleRepository, tab: str
) -> partial[Page]:
    """Return `request.render` bound for a repository page; `tab` is the tab's path suffix.

    Binds the repository, the tabs that the caller may see, the caller's star and their rights.
    """
    return partial(
        request.render,
        repository=visible.repository,
        shown=visible.repository.pull_name,
        tabs=list(_TABS.items())[: None if visible.is_allowed(Right.EDIT) else 2],
        tab=tab,
        starred=catalog.has_starred(connection, request.caller, visible.repository.id),
        may_push=visible.is_allowed(Right.PUSH),
        may_delete_tags=visible.is_allowed(Right.DELETE_TAGS),
        may_edit=visible.is_allowed(Right.EDIT),
        may_delete=visible.is_allowed(Right.DELETE),
    )


def make_organisation_renderer(
    request: WebRequest, organisation: Organisation, tab: str, *, is_owner: bool = True
) -> partial[Page]:
    """Return `request.render` bound for an organisation page that only members see."""
    return partial(
        request.render,
        organisation=organisation,
        owner=organisation,
        role=True,
        owns=is_owner,
        tab=tab,
    )


def make_owner_renderer(
    request: WebRequest, connection: Connection, name: str, tab: str
) -> partial[Page]:
    """Return `request.render` bound for an owner's page of an account or organisation.

    Does not check ownership. Raises UserNotFound.
    """
    organisation = organisations.find(connection, name)
    owner = organisation or users.get(connection, name)
    return partial(
        request.render, organisation=organisation, owner=owner, role=True, owns=True, tab=tab
    )
