"""What a classic build tells; stages side by side are told one after the other."""

import asyncio
import errno

import pytest

from sampan.builder import progress
from sampan.builder.ops.exec import RunFailed
from sampan.engine.builds import backpressure
from sampan.engine.builds.classic_stream import EventRenderer
from sampan.engine.builds.messages import ClassicProgress, stream_build
from sampan.errors import InvalidArgument


def collect(work, *, quiet=False):
    async def run():
        return [message async for message in stream_build(work, quiet=quiet)]

    return asyncio.run(run())


def started(number):
    return progress.StepStarted(number, 9, f"S{number}")


def texts(output):
    return [message["stream"] for message in output if "stream" in message]


def test_a_stage_waits_until_earlier_stages_have_finished():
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

    output = collect(work)
    shown = [message.get("stream", "")[5:6] or message["aux"]["ID"][-1] for message in output]
    assert "".join(shown) == "12a3b56c"


@pytest.mark.parametrize("quiet", [False, True])
def test_a_failed_build_reports_the_failing_stage_and_the_error_last(quiet):
    async def work(messages: ClassicProgress):
        first, second, third = (messages.stage(number) for number in range(3))
        first(started(1))
        second(started(3))
        third(started(5))
        third(progress.StepFailed("bad"))
        first(progress.StepFailed("CANCELED", cancelled=True))
        second(progress.StepFailed("CANCELED", cancelled=True))
        raise RunFailed(["/bin/sh", "-c", "exit 9"], 9)

    text = "The command '/bin/sh -c exit 9' returned a non-zero code: 9"
    assert collect(work, quiet=quiet) == [
        {"stream": "Step 1/9 : S1\n"},
        {"stream": "Step 5/9 : S5\n"},
        {"errorDetail": {"code": 9, "message": text}, "error": text},
    ]


def test_early_failure_is_raised():
    async def work(messages):
        raise InvalidArgument("no")

    with pytest.raises(InvalidArgument):
        collect(work)


def test_a_full_disk_is_reported():
    async def work(messages):
        messages(started(1))
        raise OSError(errno.ENOSPC, "No space left on device")

    assert "no space left on device" in collect(work)[-1]["error"]


async def test_a_reader_disconnect_cancels_the_build():
    never = asyncio.Future()

    async def work(messages):
        messages(started(1))
        await never

    stream = stream_build(work, quiet=False)
    await anext(stream)
    await stream.aclose()
    assert never.cancelled()


def test_classic_lines():
    identifier = "0123456789ab" + "c" * 52
    halves = "é".encode()
    lines = [
        (progress.StepStarted(1, 2, "RUN x"), "Step 1/2 : RUN x\n"),
        (progress.StepContainerStarted(identifier), " ---> Running in 0123456789ab\n"),
        (progress.ProgramOutput(b"out\n"), "out\n"),
        (progress.ProgramOutput(b"err\n", is_stderr=True), "\x1b[91merr\n\x1b[0m"),
        (progress.ProgramOutput(halves[:1]), None),
        (progress.ProgramOutput(halves[1:]), "é"),
        (
            progress.StepContainerRemoved(identifier),
            " ---> Removed intermediate container 0123456789ab\n",
        ),
        (progress.StepResult(f"sha256:{identifier}"), " ---> 0123456789ab\n"),
        (progress.TriggersStarted(1), "# Executing 1 build trigger\n"),
    ]
    render = EventRenderer().render
    for event, line in lines:
        assert list(render(event)) == ([{"stream": line}] if line else [])
    assert list(render(progress.StageFinished("sha256:x"))) == [{"aux": {"ID": "sha256:x"}}]


def test_a_buffered_stage_never_blocks_and_keeps_its_newest_output():
    """The stage before it may wait for its slot, or for its locked cache."""

    async def work(messages: ClassicProgress):
        first = messages.stage(0)
        second = messages.stage(1)
        second(started(3))
        for number in range(300):
            second(progress.ProgramOutput(f"{number:<65536}".encode()))
            await second.ready()
        first(progress.StageFinished("sha256:a"))

    step, notice, *kept = texts(collect(work))
    assert (step, notice) == ("Step 3/9 : S3\n", "[some output was omitted]\n")
    assert [int(text) for text in kept] == list(range(300 - len(kept), 300))
    assert 60 < len(kept) < 130


async def test_a_stalled_reader_blocks_no_process(monkeypatch):
    monkeypatch.setattr(backpressure, "STALL_TIMEOUT_S", 0)
    messages = ClassicProgress(quiet=False)
    for _ in range(300):
        messages(progress.ProgramOutput(b"x" * 65536))
        await messages.ready()
    messages.close()
    *kept, notice = texts([entry async for entry in messages.read_messages()])
    assert (len(kept), notice) == (4, "[some output was omitted]\n")


def test_an_active_reader_loses_nothing():
    async def work(messages: ClassicProgress):
        for _ in range(300):
            messages(progress.ProgramOutput(b"x" * 65536))
            await messages.ready()

    assert len(texts(collect(work))) == 300
