"""The permission matrix, row for row as docs/reference/hub.md states it."""

from functools import partial

import pytest

from sampan.hub.accounts.permissions import (
    AccessContext,
    Level,
    OrgRole,
    Right,
    Role,
    TokenScope,
    decide,
    find_level,
)

RIGHTS = [Right.PULL, Right.PUSH, Right.DELETE_TAGS, Right.EDIT, Right.DELETE]
NONE = Level.NONE
READ = Level.READ
WRITE = Level.WRITE
ADMIN = Level.ADMIN
OWNER = Level.OWNER
UPTO = {NONE: [], READ: RIGHTS[:1], WRITE: RIGHTS[:2], ADMIN: RIGHTS[:4], OWNER: RIGHTS}
known = partial(AccessContext, signed_in=True)
EVERY_FACT = {"owner": True, "site_admin": True, "granted": Role.ADMIN, "org_role": OrgRole.OWNER}
# who -> (their facts, level on a private repository, level on a public one)
MATRIX = {
    "stranger": ({"signed_in": False}, NONE, READ),
    "signed in": ({}, NONE, READ),
    "owner": ({"owner": True}, OWNER, OWNER),
    "site admin": ({"site_admin": True}, OWNER, OWNER),
    "org owner": ({"org_role": OrgRole.OWNER}, OWNER, OWNER),
    "org editor": ({"org_role": OrgRole.EDITOR}, ADMIN, ADMIN),
    "org member": ({"org_role": OrgRole.MEMBER}, NONE, READ),
    "reader": ({"granted": Role.READ}, READ, READ),
    "writer": ({"granted": Role.WRITE}, WRITE, WRITE),
    "repo admin": ({"granted": Role.ADMIN}, ADMIN, ADMIN),
    "member with write": ({"org_role": OrgRole.MEMBER, "granted": Role.WRITE}, WRITE, WRITE),
    "facts without a sign-in": ({"signed_in": False, **EVERY_FACT}, NONE, READ),
}
CEILING = {
    TokenScope.PUBLIC_READ: (NONE, READ),
    TokenScope.READ: (READ, READ),
    TokenScope.WRITE: (WRITE, WRITE),
    TokenScope.ADMIN: (OWNER, OWNER),
}


@pytest.mark.parametrize("who", MATRIX)
@pytest.mark.parametrize("private", [True, False])
def test_matrix(who, private):
    facts, on_private, on_public = MATRIX[who]
    level = on_private if private else on_public
    for right in RIGHTS:
        decision = decide(known(private=private, **facts), right)
        assert (decision.allowed, decision.hidden) == (right in UPTO[level], level is NONE), right
    for scope in TokenScope:  # a token gives the less of its scope and its user
        actual, _ = find_level(known(private=private, scope=scope, **facts))
        assert actual == min(level, CEILING[scope][0 if private else 1]), scope


@pytest.mark.parametrize("who", MATRIX)
@pytest.mark.parametrize("private", [True, False])
def test_a_missing_repository_grants_no_permission_except_creation(who, private):
    standing = known(private=private, exists=False, **MATRIX[who][0])
    for right in RIGHTS:
        decision = decide(standing, right)
        assert (decision.allowed, decision.hidden) == (False, True)
    makers = {"owner", "site admin", "org owner", "org editor"}
    assert decide(standing, Right.CREATE).allowed == (who in makers)


@pytest.mark.parametrize("scope", TokenScope)
def test_a_token_that_writes_creates_only_where_its_user_may(scope):
    def may(**facts):
        return decide(known(exists=False, scope=scope, **facts), Right.CREATE).allowed

    assert may(private=False, owner=True) == (scope in {TokenScope.WRITE, TokenScope.ADMIN})
    assert not may(private=False)
    assert not may(private=True, granted=Role.READ)


def test_the_reason_names_the_fact_that_decided():
    granted = known(private=True, granted=Role.WRITE, org_role=OrgRole.MEMBER)
    assert decide(granted, Right.PUSH).reason == "granted write"
    scoped = known(private=True, owner=True, scope=TokenScope.READ)
    assert decide(scoped, Right.PUSH).reason == "token scope repo:read"
