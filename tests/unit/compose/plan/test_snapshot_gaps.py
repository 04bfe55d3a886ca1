"""`snapshot: true` covers a database only through `depends_on`; `up` says when it doesn't."""

import pytest

from sampan.compose.model.attributes import DependsOn, VolumeMount
from sampan.compose.plan.snapshot_gaps import list_snapshot_warnings
from unit.compose.plan.test_plan import project_of, service_of

DATA = (VolumeMount(type="volume", source="data", target="/data"),)
SITE = {"org.sampan.domain": "shop.example"}
SNAPSHOT = {"x-sampan": {"update": {"snapshot": True}}}


def warn(web, db, updated=("web",), extensions=SNAPSHOT, mounted=()):
    project = project_of(service_of("web", **web), service_of("db", **db), extensions=extensions)
    return list_snapshot_warnings(project, updated, {"db": mounted})


@pytest.mark.parametrize("web", [{"labels": SITE}, {"environment": {"URL": "mysql://db:3306/a"}}])
def test_a_database_outside_of_depends_on_is_reported(web):
    [warning] = warn(web, {"volumes": DATA})
    assert "add db to its depends_on" in warning
    assert warn(web, {}, mounted=["anonymous"]) == [warning]


def test_covered_or_unrelated_data_causes_no_warning():
    web = {
        "labels": SITE,
        "volumes": (VolumeMount(type="volume", source="files", target="/files"),),
    }
    db = {"volumes": DATA}
    assert warn(web | db, db) == []  # they share the volume
    assert warn(web | {"depends_on": {"db": DependsOn()}}, db) == []
    assert warn(web, db, updated=["web", "db"]) == []
    assert warn(web, db, updated=["db"]) == []
    assert warn(web, db | {"depends_on": {"web": DependsOn()}}) == []
    assert warn(web, db | {"labels": SITE}) == []
    assert warn(web, db, extensions={}) == []
    assert warn(web, {}) == []
