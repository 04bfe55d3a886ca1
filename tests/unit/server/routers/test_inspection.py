import json

from msgspec.structs import replace

from sampan.engine.containers.record import RunState
from sampan.engine.containers.views.rows import ContainerRow
from sampan.server.routers.inspection import RowCache
from sampan.wire import codec
from sampan.wire.container_views import adapt_summary
from unit.engine.containers.samples import container


def row(record, status="Created", names=None):
    return ContainerRow(record, "busybox", names or [f"/{record.name}"], status)


def shown(kept, *rows):
    return json.loads(codec.encode_plain(kept.encode(rows)))


def test_a_row_is_cached_until_it_changes():
    made = []

    def shape(summary):
        made.append(summary.Id)
        return summary

    kept = RowCache(shape)
    record = container("one")
    two = container("two")
    first = shown(kept, row(record), row(two))
    assert shown(kept, row(record), row(two)) == first
    assert made == [record.id, two.id]
    shown(kept, row(two))
    assert shown(kept, row(record), row(two)) == first
    assert made == [record.id, two.id, record.id]  # only what was in the last list is kept


def test_whatever_changes_is_shown():
    kept = RowCache()
    record = container("one")
    assert shown(kept, row(record))[0]["State"] == "created"
    record = replace(record, state=RunState(pid=5, started_ns=1))
    for changed, member, value in [
        (row(record, "Up 1 second"), "State", "running"),
        (row(record, "Up 2 seconds"), "Status", "Up 2 seconds"),
        (row(record, names=["/one", "/x/db"]), "Names", ["/one", "/x/db"]),
        (row(replace(record, name="other")), "Names", ["/other"]),
    ]:
        assert shown(kept, changed)[0][member] == value


def test_rows_have_the_shape_of_the_api_version():
    assert "Health" in shown(RowCache(), row(container("one")))[0]
    assert "Health" not in shown(RowCache(adapt_summary), row(container("one")))[0]
