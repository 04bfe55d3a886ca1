"""Stages side by side, told one after the other."""

import asyncio

from sampan.builder import progress
from sampan.engine.builds import backpressure
from sampan.engine.builds.messages import ClassicProgress, read_build
from sampan.errors import InvalidArgument


def collect(work, *, quiet=False):
    async def run():
        return [one async for one in read_build(work, quiet=quiet)]

    return asyncio.run(run())


def started(number):
    return progress.StepStarted(number, 9, f"S{number}")


def texts(found):
    return [one["stream"] for one in found if "stream" in one]


def test_a_stage_waits_until_those_before_it_have_ended():
    async def work(messages: ClassicProgress):
        first, second, third = (messages.stage(number) for number in range(3))
        third(started(5))
        second(started(3))
        first(started(1))
        second(progress.StageFinished("sha256:b"))
        third(started(6))
        first(started(2))
        first(progress.StageFinished("sha256:a"))
        third(progress.StageFinished("sha256:c"))

    found = collect(work)
    shown = [one.get("stream", "")[5:6] or one["aux"]["ID"][-1] for one in found]
    assert "".join(shown) == "12a3b56c"


def test_of_a_failed_build_the_failing_stage_is_told():
    async def work(messages: ClassicProgress):
        first, second, third = (messages.stage(number) for number in range(3))
        first(started(1))
        second(started(3))
        third(started(5))
        third(progress.StepFailed("bad"))
        first(progress.StepFailed("CANCELED", cancelled=True))
        second(progress.StepFailed("CANCELED", cancelled=True))
        raise InvalidArgument("bad")

    found = collect(work)
    assert texts(found) == ["Step 1/9 : S1\n", "Step 5/9 : S5\n"]
    assert found[-1]["error"] == "bad"


def test_quiet_tells_only_the_failing_stage_too():
    async def work(messages: ClassicProgress):
        first, second = messages.stage(0), messages.stage(1)
        second(started(3))
        second(progress.StepFailed("bad"))
        first(progress.StepFailed("CANCELED", cancelled=True))
        raise InvalidArgument("bad")

    assert texts(collect(work, quiet=True)) == ["Step 3/9 : S3\n"]


def test_a_stage_that_is_held_back_never_waits_for_its_turn_and_keeps_its_newest_output():
    """The stage before it may wait for its slot, or for its locked cache."""

    async def work(messages: ClassicProgress):
        first, second = messages.stage(0), messages.stage(1)
        second(started(3))
        for number in range(300):
            second(progress.ProgramOutput(f"{number:<65536}".encode()))
            await second.ready()
        first(progress.StageFinished("sha256:a"))

    step, notice, *kept = texts(collect(work))
    assert (step, notice) == ("Step 3/9 : S3\n", "[some output was left out]\n")
    assert [int(text) for text in kept] == list(range(300 - len(kept), 300))
    assert 60 < len(kept) < 130


async def test_a_reader_that_has_stalled_holds_no_program_up(monkeypatch):
    monkeypatch.setattr(backpressure, "PATIENCE_S", 0)
    messages = ClassicProgress(quiet=False)
    for _ in range(300):
        messages(progress.ProgramOutput(b"x" * 65536))
        await messages.ready()
    messages.end()
    *kept, notice = texts([one async for one in messages.items()])
    assert (len(kept), notice) == (4, "[some output was left out]\n")


def test_a_reader_that_reads_loses_nothing():
    async def work(messages: ClassicProgress):
        for _ in range(300):
            messages(progress.ProgramOutput(b"x" * 65536))
            await messages.ready()

    assert len(texts(collect(work))) == 300
