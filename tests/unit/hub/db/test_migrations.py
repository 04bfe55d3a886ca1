from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import pytest
from sqlalchemy import Column, Integer, MetaData, String, Table, insert, inspect, select, text

from sampan.errors import InvalidArgument, Unsupported
from sampan.hub.accounts import login_tables, users
from sampan.hub.accounts.schema import SCHEMA_PART as ACCOUNTS
from sampan.hub.accounts.schema import access_tokens
from sampan.hub.db.engine import HubDatabase, make_default_url
from sampan.hub.db.migrations import NewerSchema, SchemaPart, migrate
from sampan.hub.db.schema import SCHEMA_PART, audit_log, former_names, namespaces
from sampan.hub.sso.identities import AdmissionRules, find_linked, migrate_issuer
from sampan.lib.concurrency.workers import Workers
from unit.hub.running import Transactions


class Store(Transactions):
    def __init__(self, database):
        self.database = database

    def migrate(self, *parts):
        migrate(self.database, parts)

    def run(self, *statements):
        for statement in statements:
            self.execute(text(statement))

    def list_columns(self, table):
        return [column["name"] for column in self.read(lambda c: inspect(c).get_columns(table))]


@pytest.fixture
def store(tmp_path):
    with closing(HubDatabase(make_default_url(tmp_path), Workers())) as database:
        yield Store(database)


def _part(*columns, steps=()):
    table = Table("things", MetaData(), Column("id", Integer, primary_key=True), *columns)
    return SchemaPart("things", (table,), steps)


def _add_colour(connection):
    connection.exec_driver_sql("ALTER TABLE things ADD COLUMN colour VARCHAR(9)")


def test_a_new_database_has_the_tables_and_a_second_start_changes_nothing(store):
    store.migrate(SCHEMA_PART)
    store.migrate(SCHEMA_PART)
    names = store.read(lambda c: set(inspect(c).get_table_names()))
    assert {table.name for table in SCHEMA_PART.tables} <= names


def test_an_old_database_runs_the_missing_steps_once(store):
    store.migrate(_part())
    newer = _part(Column("colour", String(9)), steps=(_add_colour,))
    store.migrate(newer)
    store.migrate(newer)
    assert store.list_columns("things") == ["id", "colour"]


def test_a_new_database_doesn_t_run_steps(store):
    store.migrate(_part(Column("colour", String(9)), steps=(_add_colour,)))
    assert store.list_columns("things") == ["id", "colour"]


def test_a_failing_step_leaves_the_database_as_it_was(store):
    def fail(connection):
        _add_colour(connection)
        raise RuntimeError

    store.migrate(_part())
    with pytest.raises(RuntimeError):
        store.migrate(_part(steps=(fail,)))
    assert store.list_columns("things") == ["id"]


def test_a_newer_database_is_refused(store):
    store.migrate(_part(steps=(_add_colour,)))
    with pytest.raises(NewerSchema):
        store.migrate(_part())


def test_writes_are_serialized_and_reads_see_only_complete_writes(store):
    def add(connection, name):
        seen = len(connection.execute(select(namespaces)).all())
        connection.execute(insert(namespaces).values(name=name, kind="user", created_ns=seen))

    store.migrate(SCHEMA_PART)
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: store.write(add, f"n{number}"), range(8)))
    assert sorted(row.created_ns for row in store.select(select(namespaces))) == list(range(8))


def test_a_write_that_raises_leaves_nothing(store):
    store.migrate(SCHEMA_PART)

    def fail(connection):
        connection.execute(insert(namespaces).values(name="x", kind="user", created_ns=1))
        raise RuntimeError

    with pytest.raises(RuntimeError):
        store.write(fail)
    assert store.select(select(namespaces)) == []


def test_other_databases_are_refused():
    with pytest.raises(Unsupported):
        HubDatabase("mysql://x/y", Workers())
    with pytest.raises(InvalidArgument):
        HubDatabase("nonsense", Workers())


def test_sso_links_stored_without_an_issuer_are_kept(store):
    store.migrate(SCHEMA_PART, ACCOUNTS)
    anna, bert = (store.write(users.create, name, password_hash="x") for name in ("anna", "bert"))
    store.run(
        "DROP TABLE outside_logins",
        "CREATE TABLE outside_logins (provider VARCHAR(16) NOT NULL, "
        "subject VARCHAR(255) NOT NULL, account_id BIGINT NOT NULL, seen_ns BIGINT NOT NULL, "
        "is_gone BOOLEAN DEFAULT false NOT NULL, "
        "PRIMARY KEY (provider, subject), UNIQUE (provider, account_id))",
        "CREATE INDEX outside_logins_by_account ON outside_logins (account_id)",
        "ALTER TABLE sessions DROP COLUMN company_session",
        "UPDATE schema_versions SET version = 3 WHERE part = 'accounts'",
        f"INSERT INTO outside_logins VALUES ('oidc', '5', {anna.id}, 7, false)",
        f"INSERT INTO outside_logins VALUES ('ldap', '5', {bert.id}, 7, true)",
        "DROP TABLE hub_defaults",
    )
    store.migrate(SCHEMA_PART, ACCOUNTS)
    rules = partial(AdmissionRules, link="never", make_accounts=True)
    here, elsewhere = (
        rules("oidc", issuer=f"https://{name}.example.org") for name in ("id", "other")
    )
    for provider in (here, elsewhere):
        store.write(migrate_issuer, provider, "")
    accounts = [
        store.read(find_linked, provider, "5") for provider in (here, elsewhere, rules("ldap"))
    ]
    assert [account and account.name for account in accounts] == ["anna", None, "bert"]
    rows = store.select(select(login_tables.outside_logins))
    kept = {row.provider: (row.seen_ns, row.is_gone) for row in rows}
    assert kept == {"ldap": (7, True), "oidc": (7, False)}


def test_only_a_new_hub_is_private(store):
    store.migrate(SCHEMA_PART, ACCOUNTS)
    assert store.write(users.create, "anna", password_hash="x").private_by_default
    store.run("DROP TABLE hub_defaults")
    store.run("UPDATE schema_versions SET version = 4 WHERE part = 'accounts'")
    store.migrate(SCHEMA_PART, ACCOUNTS)
    assert not store.write(users.create, "bert", password_hash="x").private_by_default


def test_a_hub_of_the_first_release_gets_every_column(store):
    added = {
        "namespaces": ["quota_bytes", "retention"],
        "repositories": ["is_pending", "immutable_tags", "retention"],
        "manifests": ["is_released"],
        "repository_blobs": ["is_released"],
        "access_tokens": ["maker_id", "limits"],
        "organisations": ["needs_codes"],
        "sessions": ["company_session"],
    }
    store.migrate(*(SchemaPart(part.name, part.tables) for part in (SCHEMA_PART, ACCOUNTS)))
    newer = [table.name for table in login_tables.TABLES]
    newer += ["former_names", "audit_log", "organisation_tokens", "hub_defaults"]
    store.run(*(f"DROP TABLE {table}" for table in newer), "DROP INDEX access_tokens_by_maker")
    store.run("DROP TABLE access_tokens")  # a key's column can't be dropped
    store.run("CREATE TABLE access_tokens (id VARCHAR(36) PRIMARY KEY)")
    for table in added.keys() - {"access_tokens"}:
        store.run(*(f"ALTER TABLE {table} DROP COLUMN {name}" for name in added[table]))
    store.migrate(SCHEMA_PART, ACCOUNTS)
    for table, names in added.items():
        assert set(names) <= set(store.list_columns(table))
    for query in (select(access_tokens.c.maker_id), select(former_names), select(audit_log)):
        assert store.select(query) == []
