"""Virtual time: an event loop whose clock jumps to the next timer when nothing is left to do."""

import asyncio
import selectors

NANOS = 1_000_000_000
START_NS = 1_800_000_000 * NANOS


class _Selector(selectors.DefaultSelector):
    loop: "VirtualLoop"

    def select(self, timeout: float | None = None) -> list:
        ready = super().select(0)
        if not ready:
            if timeout is None:
                raise RuntimeError("nothing will ever happen again")
            self.loop.elapsed += timeout
        return ready


class VirtualLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self.elapsed = 0.0
        selector = _Selector()
        selector.loop = self
        super().__init__(selector)

    def time(self) -> float:
        return self.elapsed


class VirtualClock:
    """The running loop's time as a sampan.lib.concurrency.clock.Clock.

    A change of `ahead_ns` steps the time of day.
    """

    ahead_ns = 0

    def now_ns(self) -> int:
        return START_NS + self.ahead_ns + self.monotonic_ns()

    def monotonic_ns(self) -> int:
        return round(asyncio.get_running_loop().time() * NANOS)

    async def sleep(self, duration_ns: int) -> None:
        await asyncio.sleep(max(0, duration_ns) / NANOS)


async def until(holds, within_s=60):
    """Wait until a condition holds, and return the seconds that it took by the loop's time."""
    now_s = asyncio.get_running_loop().time
    began_s = now_s()
    while not holds():
        assert now_s() - began_s < within_s, "it never came true"
        await asyncio.sleep(0.05)
    return now_s() - began_s


def run(coroutine):
    """Run to its end in virtual time."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(coroutine)
