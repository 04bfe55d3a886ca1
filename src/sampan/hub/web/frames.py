"""Renderers for pages with the header and tabs of a repository, organisation or account."""

from functools import partial

from sqlalchemy import Connection

from sampan.hub.accounts import organisations, users
from sampan.hub.accounts.organisations import Organisation
from sampan.hub.accounts.permissions import Right
from sampan.hub.accounts.repository_access import Seen
from sampan.hub.repositories import catalog
from sampan.hub.web.visit import Page, WebRequest

REPOSITORY = "/r/{namespace}/{repository}"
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


def frame_repository(
    visit: WebRequest, connection: Connection, seen: Seen, tab: str
) -> partial[Page]:
    """Return `request.render` bound for a repository page; `tab` is the tab's path suffix."""
    return partial(
        visit.render,
        repository=seen.repository,
        shown=seen.repository.pull_name,
        tabs=list(_TABS.items())[: None if seen.may(Right.EDIT) else 2],
        tab=tab,
        starred=catalog.has_starred(connection, visit.caller, seen.repository.id),
        may_push=seen.may(Right.PUSH),
        may_delete_tags=seen.may(Right.DELETE_TAGS),
        may_edit=seen.may(Right.EDIT),
        may_delete=seen.may(Right.DELETE),
    )


def frame_organisation(
    visit: WebRequest, organisation: Organisation, tab: str, *, owns: bool = True
) -> partial[Page]:
    """Return `request.render` bound for an organisation page that only members see."""
    return partial(
        visit.render, organisation=organisation, owner=organisation, role=True, owns=owns, tab=tab
    )


def frame_owner(visit: WebRequest, connection: Connection, name: str, tab: str) -> partial[Page]:
    """Return `request.render` bound for an owner's page of an account or organisation."""
    organisation = organisations.find(connection, name)
    owner = organisation or users.get(connection, name)
    return partial(
        visit.render, organisation=organisation, owner=owner, role=True, owns=True, tab=tab
    )
