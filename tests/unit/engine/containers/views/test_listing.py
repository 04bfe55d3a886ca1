import asyncio

import pytest
from msgspec.structs import replace

from sampan.engine.containers.record import Health, MountPoint, NetworkMembership, RunState
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.views.listing import Lister
from sampan.engine.containers.views.rows import summarise_row
from sampan.errors import NotFound
from sampan.network.model import PublishedPort
from sampan.wire.containers import EndpointSettings
from sampan.wire.filters import Filters, InvalidFilter
from unit.engine.containers.samples import container

BASE = container("one", Labels={"a": "1"})
ONE = replace(
    BASE,
    created_ns=1,
    state=RunState(pid=5, started_ns=1, health=Health("healthy")),
    mounts=(MountPoint("volume", "/data", name="vol", source="/s"),),
    networks={"bridge": NetworkMembership("feed" * 16, EndpointSettings())},
    ports=(PublishedPort("tcp", 80, "0.0.0.0", 8080),),
    sandbox="/netns",
)
TWO = replace(
    container("two.done", Labels={"com.docker.swarm.task.id": "t"}),
    created_ns=2,
    state=RunState(started_ns=1, finished_ns=2, exit_code=3),
)
THREE = replace(container("three", ExposedPorts={"90/udp": {}}), created_ns=3)


class Images:
    """Names and what they mean by now."""

    def __init__(self, means):
        self._means = means

    def resolve_all_platforms(self, text):
        if text not in self._means:
            raise NotFound(text)
        return {self._means[text]}

    def get(self, identifier):
        raise NotFound(identifier)


@pytest.fixture
def rows(registry, shared):
    for record in (ONE, TWO, THREE):
        registry.reserve(record.name, record.id)
        asyncio.run(registry.add(record))

    def ask(filters=None, means=None, **options):
        lister = Lister(**shared, images=Images(means or {}), sizes=lambda _: (1, 2))
        wanted = {key: tuple(values) for key, values in (filters or {}).items()}
        return [
            summarise_row(row) for row in asyncio.run(lister.list_rows(Filters(wanted), **options))
        ]

    return ask


@pytest.fixture
def names(rows):
    return lambda *filters, **options: [row.Names[0] for row in rows(*filters, **options)]


def test_an_image_is_shown_by_id_once_its_tag_points_to_another_image(rows):
    for means, shown in [
        ({"busybox": ONE.image_id}, "busybox"),
        ({"busybox": "sha256:" + "cd" * 32}, ONE.image_id),
        ({}, ONE.image_id),
    ]:
        assert [row.Image for row in rows(means=means)] == [shown]


def test_only_running_containers_are_listed_by_default(names):
    assert names() == ["/one"]
    assert names(include_stopped=True) == ["/three", "/two.done", "/one"]
    assert names(limit=1) == ["/three"]


@pytest.mark.parametrize(
    ("filters", "expected"),
    [
        ({"status": ["exited"]}, ["/two.done"]),
        ({"status": ["exited", "created"]}, ["/three", "/two.done"]),
        ({"exited": ["3"]}, ["/two.done"]),
        ({"health": ["healthy"]}, ["/one"]),
        ({"health": ["none"]}, ["/three", "/two.done"]),
        ({"name": ["two"]}, ["/two.done"]),
        ({"name": ["^/one$"]}, ["/one"]),
        ({"name": ["^one$"]}, ["/one"]),
        ({"id": [ONE.id[:12]]}, ["/one"]),
        ({"label": ["a=1"]}, ["/one"]),
        ({"label": ["a=2"]}, []),
        ({"before": ["two.done"]}, ["/one"]),
        ({"since": ["two.done"]}, ["/three"]),
        ({"volume": ["vol"]}, ["/one"]),
        ({"volume": ["/data"]}, ["/one"]),
        ({"network": ["bridge"]}, ["/one"]),
        ({"network": ["feedfeed"]}, ["/one"]),
        ({"publish": ["8080"]}, ["/one"]),
        ({"publish": ["80"]}, []),
        ({"publish": ["81-90"]}, []),
        ({"expose": ["90/udp"]}, ["/three"]),
        ({"is-task": ["true"]}, ["/two.done"]),
        ({"is-task": ["false"]}, ["/three", "/one"]),
        ({"ancestor": ["nosuchimage"]}, []),
        ({"name": ["^one"], "health": ["none"]}, []),
    ],
)
def test_filters(names, filters, expected):
    assert names(filters, include_stopped=True) == expected


@pytest.mark.parametrize("key", ["nosuch", "status", "health", "exited", "publish", "is-task"])
def test_bad_filters_are_refused(names, key):
    with pytest.raises(InvalidFilter, match="invalid filter"):
        names({key: ["zz"]})


def test_since_needs_a_container(names):
    with pytest.raises(NoSuchContainer, match="No such container: zz"):
        names({"since": ["zz"]})
