import asyncio
from types import SimpleNamespace

import pytest

from sampan.engine.containers.create.create import CreatedContainer
from sampan.engine.containers.registry import ContainerNameTaken
from sampan.engine.containers.run.batch import BatchStarter, RequestedContainer
from sampan.errors import Conflict, InvalidArgument, NotFound


class Engine:
    """Creator, starter and registry; notes what it was asked, in order."""

    def __init__(self, *, refuses=(), unmakable=(), unstartable=(), taken=()):
        self.asked = []
        self._refuses = refuses
        self._unmakable = unmakable
        self._unstartable = unstartable
        self._taken = taken

    def find(self, name):
        return SimpleNamespace(name=name, id="old") if name in self._taken else None

    async def plan(self, request, *, name=None, platform=None, images=None):
        if name in self._refuses:
            raise NotFound(f"No such image: {request}")
        return name

    async def create_all(self, planned):
        await asyncio.sleep(0)
        if set(self._unmakable) & set(planned):
            raise Conflict("no" if len(planned) == 1 else "no to all of them")
        self.asked += [("make", plan) for plan in planned]
        return [CreatedContainer(plan, ["careful"]) for plan in planned]

    async def start(self, identifier):
        self.asked.append(("start", identifier))
        await asyncio.sleep(0)
        if identifier in self._unstartable:
            raise Conflict("no")


async def bring_up(engine, *wanted):
    together = BatchStarter(registry=engine, creator=engine, starter=engine)
    return [report async for happened in together.create_and_start(wanted) for report in happened]


def wanted(name, *after):
    return RequestedContainer(name, request="image", after=frozenset(after))


def said(news):
    return [
        (report.name, bool(report.created), report.failure and report.failure.message)
        for report in news
    ]


async def test_each_container_starts_after_its_dependencies():
    engine = Engine()
    news = await bring_up(engine, wanted("db"), wanted("web", "db"), wanted("proxy", "web"))
    assert [name for what, name in engine.asked if what == "start"] == ["db", "web", "proxy"]
    assert said(news)[-1] == ("proxy", False, None)
    assert [report.created.warnings for report in news if report.created] == [["careful"]] * 3


async def test_starts_do_not_wait_for_all_containers_to_be_created():
    names = [f"c{number}" for number in range(20)]
    engine = Engine()
    await bring_up(engine, *map(wanted, names))
    assert engine.asked.index(("start", "c0")) < engine.asked.index(("make", "c19"))


@pytest.mark.parametrize("fault", [{"refuses": ["web"]}, {"taken": ["web"]}])
async def test_nothing_is_created_if_one_container_is_invalid(fault):
    engine = Engine(**fault)
    with pytest.raises((NotFound, ContainerNameTaken)):
        await bring_up(engine, wanted("db"), wanted("web"))
    assert engine.asked == []


async def test_after_a_failed_start_the_others_are_created_but_not_started():
    engine = Engine(unstartable=["db"])
    news = await bring_up(engine, wanted("db"), wanted("web", "db"))
    assert ("make", "web") in engine.asked
    assert ("start", "web") not in engine.asked
    assert ("db", False, "no") in said(news)


@pytest.mark.parametrize("number", [0, 5, 19])
async def test_a_failed_create_is_reported_only_for_its_container_and_stops_later_creates(number):
    names = [f"c{index}" for index in range(20)]
    engine = Engine(unmakable=[names[number]])
    news = said(await bring_up(engine, *map(wanted, names)))
    assert [report for report in news if report[2]] == [(names[number], False, "no")]
    made = [name for what, name in engine.asked if what == "make"]
    assert made == names[:number]


@pytest.mark.parametrize("asked", [[wanted("a"), wanted("a")], [wanted("a", "b"), wanted("b")]])
async def test_an_invalid_start_order_is_refused(asked):
    with pytest.raises(InvalidArgument):
        await bring_up(Engine(), *asked)
