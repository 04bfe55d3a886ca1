import asyncio

import pytest

from sampan.engine.images.progress import (
    ProgressThrottle,
    make_bar,
    make_status,
    read_progress,
    render_bar,
)
from sampan.errors import NotFound


def collect(work):
    async def main():
        return [item async for item in read_progress(work)]

    return asyncio.run(main())


def test_objects_come_in_order():
    async def work(report):
        for number in range(3):
            report(make_status(str(number)))

    assert [item["status"] for item in collect(work)] == ["0", "1", "2"]


async def test_a_failure_is_raised_after_what_was_reported():
    async def work(report):
        report(make_status("begun"))
        raise NotFound("nothing")

    stream = read_progress(work)
    assert await anext(stream) == make_status("begun")
    with pytest.raises(NotFound):
        await anext(stream)


def test_a_slow_reader_gets_only_the_newest_progress_bar_in_order():
    async def work(report):
        for current in range(1, 100):
            report(make_bar("Downloading", "a", current, 100))
        report(make_status("Download complete", "a"))
        report(make_bar("Extracting", "a", 5, 100))

    messages = collect(work)
    assert [(i["status"], i["progressDetail"].get("current")) for i in messages] == [
        ("Download complete", None),
        ("Extracting", 5),
    ]


async def test_a_reader_disconnect_cancels_the_work():
    never = asyncio.Future()

    async def work(report):
        report(make_status("begun"))
        await never

    stream = read_progress(work)
    await anext(stream)
    await stream.aclose()
    assert never.cancelled()


def test_progress_bars_are_throttled_but_the_last_one_is_shown():
    sent = []
    now = [0.0]
    bars = ProgressThrottle(sent.append, clock=lambda: now[0])
    for current in range(1, 11):
        now[0] += 0.03
        bars.show("Downloading", "a", current, 10)
    assert [item["progressDetail"]["current"] for item in sent] == [1, 5, 9, 10]


@pytest.mark.parametrize(
    ("current", "total", "expected"),
    [  # recorded from dockerd 20.10
        (512, 4, "[==================================================>]     512B"),
        (36352, 1982293, "[>                                                  ]  36.35kB/1.982MB"),
        (
            1314304,
            1982293,
            "[=================================>                 ]  1.314MB/1.982MB",
        ),
        (109, 109, "[==================================================>]     109B/109B"),
        (1000000, 1000000, "[==================================================>]      1MB/1MB"),
    ],
)
def test_progress_bars_match_docker(current, total, expected):
    assert render_bar(current, total) == expected
