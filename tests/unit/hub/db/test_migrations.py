import threading

import pytest
from sqlalchemy import Column, Integer, MetaData, String, Table, insert, inspect, select

from sampan.errors import InvalidArgument, Unsupported
from sampan.hub.accounts import login_tables, users
from sampan.hub.accounts.schema import PART as ACCOUNTS
from sampan.hub.accounts.schema import access_tokens
from sampan.hub.company.people import AdmissionRules, adopt_links, find_linked
from sampan.hub.db.engine import HubDatabase, make_default_url
from sampan.hub.db.migrations import NewerSchema, SchemaPart, migrate
from sampan.hub.db.schema import PART, audit_log, former_names, namespaces
from sampan.lib.concurrency.workers import Workers


@pytest.fixture
def database(tmp_path):
    found = HubDatabase(make_default_url(tmp_path), Workers())
    yield found
    found.close()


def _part(*columns, steps=()):
    table = Table("things", MetaData(), Column("id", Integer, primary_key=True), *columns)
    return SchemaPart("things", (table,), steps)


def _columns(database):
    return database.read_now(lambda c: [each["name"] for each in inspect(c).get_columns("things")])


def _add_colour(connection):
    connection.exec_driver_sql("ALTER TABLE things ADD COLUMN colour VARCHAR(9)")


def test_a_new_database_has_the_tables_and_a_second_start_changes_nothing(database):
    migrate(database, [PART])
    migrate(database, [PART])
    names = database.read_now(lambda c: set(inspect(c).get_table_names()))
    assert {table.name for table in PART.tables} <= names


def test_an_old_database_runs_the_missing_steps_once(database):
    migrate(database, [_part()])
    newer = _part(Column("colour", String(9)), steps=(_add_colour,))
    migrate(database, [newer])
    migrate(database, [newer])
    assert _columns(database) == ["id", "colour"]


def test_a_new_database_doesn_t_run_steps(database):
    migrate(database, [_part(Column("colour", String(9)), steps=(_add_colour,))])
    assert _columns(database) == ["id", "colour"]


def test_a_failing_step_leaves_the_database_as_it_was(database):
    def fail(connection):
        _add_colour(connection)
        raise RuntimeError

    migrate(database, [_part()])
    with pytest.raises(RuntimeError):
        migrate(database, [_part(steps=(fail,))])
    assert _columns(database) == ["id"]


def test_a_newer_database_is_refused(database):
    migrate(database, [_part(steps=(_add_colour,))])
    with pytest.raises(NewerSchema):
        migrate(database, [_part()])


def test_writes_exclude_each_other_and_reads_see_whole_ones(database):
    migrate(database, [PART])

    def add(name):
        def run(connection):
            seen = connection.execute(select(namespaces)).all()
            connection.execute(
                insert(namespaces).values(name=name, kind="user", created_ns=len(seen))
            )

        database.write_now(run)

    threads = [threading.Thread(target=add, args=(f"n{number}",)) for number in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    counts = database.read_now(lambda c: c.execute(select(namespaces.c.created_ns)).scalars().all())
    assert sorted(counts) == list(range(8))


def test_a_write_that_raises_leaves_nothing(database):
    migrate(database, [PART])

    def fail(connection):
        connection.execute(insert(namespaces).values(name="x", kind="user", created_ns=1))
        raise RuntimeError

    with pytest.raises(RuntimeError):
        database.write_now(fail)
    assert database.read_now(lambda c: c.execute(select(namespaces)).all()) == []


def test_other_databases_are_refused():
    with pytest.raises(Unsupported):
        HubDatabase("mysql://x/y", Workers())
    with pytest.raises(InvalidArgument):
        HubDatabase("nonsense", Workers())


def check_that_links_are_kept(database):
    """From before links knew their issuer."""

    def go_back(connection):
        for statement in (
            "DROP TABLE outside_logins",
            (
                "CREATE TABLE outside_logins (provider VARCHAR(16) NOT NULL, "
                "subject VARCHAR(255) NOT NULL, account_id BIGINT NOT NULL, "
                "seen_ns BIGINT NOT NULL, "
                "is_gone BOOLEAN DEFAULT false NOT NULL, "
                "PRIMARY KEY (provider, subject), UNIQUE (provider, account_id))"
            ),
            "CREATE INDEX outside_logins_by_account ON outside_logins (account_id)",
            "ALTER TABLE sessions DROP COLUMN company_session",
            "UPDATE schema_versions SET version = 3 WHERE part = 'accounts'",
        ):
            connection.exec_driver_sql(statement)
        for number, name in enumerate(("anna", "bert")):
            made = users.create(connection, name, password_hash="x")
            connection.exec_driver_sql(
                "INSERT INTO outside_logins (provider, subject, account_id, seen_ns, is_gone) "
                f"VALUES ('{('oidc', 'ldap')[number]}', '5', {made.id}, 7, {number == 1})"
            )
        connection.exec_driver_sql("DROP TABLE hub_defaults")

    migrate(database, [PART, ACCOUNTS])
    database.write_now(go_back)
    migrate(database, [PART, ACCOUNTS])
    here = AdmissionRules("oidc", "never", make_accounts=True, issuer="https://id.example.org")
    elsewhere = AdmissionRules(
        "oidc", "never", make_accounts=True, issuer="https://other.example.org"
    )

    def find(connection):
        adopt_links(connection, here, "")
        adopt_links(connection, elsewhere, "")
        rules = (here, elsewhere, AdmissionRules("ldap", "never", make_accounts=True))
        return [find_linked(connection, each, "5") for each in rules]

    anna, nobody, bert = database.write_now(find)
    assert (anna.name, nobody, bert.name) == ("anna", None, "bert")
    rows = database.read_now(lambda c: c.execute(select(login_tables.outside_logins)).all())
    assert sorted((row.provider, row.seen_ns, row.is_gone) for row in rows) == [
        ("ldap", 7, True),
        ("oidc", 7, False),
    ]


def test_links_with_the_company_are_kept(database):
    check_that_links_are_kept(database)


def test_only_a_new_hub_is_private(database):
    def add(name):
        return database.write_now(lambda c: users.create(c, name, password_hash="x"))

    def go_back(connection):
        connection.exec_driver_sql("DROP TABLE hub_defaults")
        connection.exec_driver_sql("UPDATE schema_versions SET version = 4 WHERE part = 'accounts'")

    migrate(database, [PART, ACCOUNTS])
    assert add("anna").private_by_default
    database.write_now(go_back)
    migrate(database, [PART, ACCOUNTS])
    assert not add("bert").private_by_default


def test_a_hub_of_the_first_release_gets_every_column(database):
    added = {
        "namespaces": ["quota_bytes", "retention"],
        "repositories": ["is_pending", "immutable_tags", "retention"],
        "manifests": ["is_released"],
        "repository_blobs": ["is_released"],
        "access_tokens": ["maker_id", "limits"],
        "organisations": ["needs_codes"],
        "sessions": ["company_session"],
    }

    def columns(connection):
        return {each: inspect(connection).get_columns(each) for each in added}

    def strip(connection):
        newer = [table.name for table in login_tables.TABLES]
        for table in (*newer, "former_names", "audit_log", "organisation_tokens", "hub_defaults"):
            connection.exec_driver_sql(f"DROP TABLE {table}")
        connection.exec_driver_sql("DROP INDEX access_tokens_by_maker")
        connection.exec_driver_sql("DROP TABLE access_tokens")  # a key's column can't be dropped
        connection.exec_driver_sql("CREATE TABLE access_tokens (id VARCHAR(36) PRIMARY KEY)")
        for table, names in added.items():
            for name in names:
                if table != "access_tokens":
                    connection.exec_driver_sql(f"ALTER TABLE {table} DROP COLUMN {name}")

    migrate(database, [SchemaPart(each.name, each.tables) for each in (PART, ACCOUNTS)])
    database.write_now(strip)
    migrate(database, [PART, ACCOUNTS])
    found = database.read_now(columns)
    for table, names in added.items():
        assert set(names) <= {each["name"] for each in found[table]}
    for query in (select(access_tokens.c.maker_id), select(former_names), select(audit_log)):
        assert database.read_now(lambda c, query=query: c.execute(query).all()) == []
