"""Rules that older hubs stored mean what they meant, and `v*` protects at last."""

import re
from fnmatch import fnmatchcase
from operator import methodcaller

import msgspec
import pytest
from sqlalchemy import select

from sampan.hub.db import migrations, schema
from sampan.hub.db.engine import HubDatabase, make_default_url
from sampan.hub.db.migrations import migrate
from sampan.hub.replication.schema import SCHEMA_PART as COPIES
from sampan.hub.replication.schema import copies
from sampan.hub.retention.patterns import matches_any
from sampan.lib.concurrency.workers import Workers
from unit.hub.running import Rows

TAGS = ["v", "vv", "v1", "v1.2", "v10", "1.2", "3", "3.1", "30", "dev", "release.1"]
EXPRESSIONS = ["v.*", "3.*", "[0-9]*", "v1?", "[0-9.]+", "^v", "latest", ".*", "(dev|edge)", "1?.*"]
SHELL = ["v*", "3.*", "release.*", "v[0-9].*", "[0-9]*", "dev", "?"]


@pytest.fixture
def renewed(tmp_path):
    """A database that a hub before these steps wrote, opened by this one."""
    database = HubDatabase(make_default_url(tmp_path), Workers(1))
    migrate(database, [schema.SCHEMA_PART, COPIES])
    rule = {"newest": 1, "keep": ["v*", *EXPRESSIONS], "only": ["v*", *EXPRESSIONS]}
    stored = msgspec.json.encode(rule).decode()
    immutable = msgspec.json.encode(["v*", *EXPRESSIONS]).decode()
    rows = Rows()
    versions = migrations._versions
    rows.add(schema.namespaces, name="a", kind="user", retention=stored)
    rows.add(schema.repositories, namespace_id=1, name="x", immutable_tags=immutable)
    rows.add(copies, name="c", source="a/x", target="r.example/x", tags="\n".join(SHELL))
    database.write_now(rows.write)
    for part, version in (("registry", 5), ("copies", 0)):
        older = versions.update().filter_by(part=part).values(version=version)
        database.write_now(methodcaller("execute", older))
    migrate(database, [schema.SCHEMA_PART, COPIES])
    yield lambda column: database.read_now(lambda c: c.execute(select(column)).scalar_one())
    database.close()


def test_rules_for_tags(renewed):
    rule = msgspec.json.decode(renewed(schema.namespaces.c.retention))
    immutable = msgspec.json.decode(renewed(schema.repositories.c.immutable_tags))
    for patterns in (rule["keep"], rule["only"], immutable):
        for before, now in zip(EXPRESSIONS, patterns[1:], strict=True):
            for tag in TAGS:
                is_anchored = before.startswith("^")
                meant = (re.search if is_anchored else re.fullmatch)(before, tag)
                assert matches_any(tag, [now]) == bool(meant), (before, now, tag)
    assert rule["newest"] == 1
    assert matches_any("v1.2", immutable[:1])
    assert matches_any("v1.2", rule["keep"][:1])
    assert not matches_any("v1.2", rule["only"][:1]), "nothing more goes than before"


def test_replication_patterns(renewed):
    for before, now in zip(SHELL, renewed(copies.c.tags).splitlines(), strict=True):
        for tag in TAGS:
            assert matches_any(tag, [now]) == fnmatchcase(tag, before), (before, now, tag)
