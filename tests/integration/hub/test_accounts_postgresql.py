"""Accounts, API and pages on PostgreSQL: the same tests as on SQLite."""

from contextlib import closing
from inspect import signature

import pytest
from sqlalchemy import inspect

from sampan.hub.accounts import login_tables
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.migrations import migrate
from sampan.hub.tables import SCHEMA_PARTS
from sampan.lib.concurrency.workers import Workers
from unit.hub.api import test_api as api
from unit.hub.db import test_migrations as migrations
from unit.hub.repositories import test_artifacts as artifacts
from unit.hub.web import test_company_size as size
from unit.hub.web import test_invitations as invitations
from unit.hub.web import test_pages as pages
from unit.hub.whole import Tool, Visitor, basic, make_harbour


@pytest.fixture(scope="module")
def harbour(tmp_path_factory, postgresql):
    root = tmp_path_factory.mktemp("hub")
    url = postgresql.make_database()
    with make_harbour(root, database_url=url) as hub:
        yield hub


@pytest.fixture
def database(postgresql):
    with closing(HubDatabase(postgresql.make_database(), Workers())) as database:
        yield database


def test_an_older_hub_gets_the_tables_of_log_ins(database):
    migrate(database, SCHEMA_PARTS)
    named = ["hub_defaults", *(table.name for table in login_tables.TABLES)]

    def strip(connection):
        for name in reversed(named):
            connection.exec_driver_sql(f"DROP TABLE {name}")
        connection.exec_driver_sql("ALTER TABLE organisations DROP COLUMN needs_codes")
        connection.exec_driver_sql("ALTER TABLE sessions DROP COLUMN company_session")
        connection.exec_driver_sql("UPDATE schema_versions SET version = 2 WHERE part = 'accounts'")

    def describe(connection):
        inspector = inspect(connection)
        return {
            name: [(column["name"], str(column["type"])) for column in inspector.get_columns(name)]
            for name in (*named, "organisations", "sessions")
        }

    declared = database.read_now(describe)
    database.write_now(strip)
    migrate(database, SCHEMA_PARTS)
    assert database.read_now(describe) == declared


def test_sso_account_links_survive_the_migration(database):
    migrations.test_sso_links_stored_without_an_issuer_are_kept(migrations.Store(database))


def test_administration(harbour):
    admin = Visitor(harbour, "root-admin")
    assert admin.open("/admin").status == 200
    assert "Storage by repository" in admin.page
    assert admin.open("/admin/users?filter=ali").status == 200
    assert "edith" not in admin.page


def test_text_that_can_not_be_stored_is_refused(harbour):
    alice = Tool(harbour, "alice")
    for path in ("/v2/auditlogs/alice?name=%00", "/v2/orgs/%00", "/v2/repositories/alice/%00"):
        assert alice.get(path).status == 400
    assert alice.post("/v2/users/login", username="a\0b", password="x").status == 400
    header = {"Authorization": basic("a\0b")}
    assert harbour.get("/token?service=sampan-hub", **header).status == 401
    assert harbour.get("/u/%00").status == 400


CHECKS = [
    api.test_repository_lifecycle,
    api.test_tags,
    api.test_lists_and_search_hide_what_is_private,
    api.test_access_tokens,
    api.test_organisations,
    pages.test_a_repository_s_pages,
    pages.test_tags_are_shown_and_removed_after_confirmation,
    pages.test_organisation_pages,
    size.test_search_ranks_by_exact_name_then_prefix_then_last_push,
    size.test_the_table_of_tags_sorts_and_names_tags_of_the_same_image,
    size.test_pulls_are_counted_by_day,
    size.test_the_admin_page_shows_failures_first,
    artifacts.test_referrers_are_listed_below_their_image,
    # From here on, alice needs two-factor authentication.
    invitations.test_an_organisation_can_require_two_factor_authentication,
    invitations.test_an_administrator_can_recover_a_locked_out_account,
]


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.__name__)
def test_behavior_matches_sqlite(harbour, check):
    _, *people = signature(check).parameters
    client = Tool if check.__module__ == api.__name__ else Visitor
    check(harbour, *(client(harbour, name) for name in people))
