"""What a client begins within a build ends with the build."""

import asyncio

import pytest

from sampan.engine.builds.buildkit.bridge import Bridge
from sampan.engine.builds.buildkit.history import BuildHistory
from sampan.engine.builds.buildkit.solves import Solves
from sampan.lib.concurrency.workers import Workers
from sampan.rpc.calls import CallFailed
from sampan.wire.buildkit.control import SolveRequest


async def test_sources_being_fetched_are_cleaned_up_with_the_build(tmp_path):
    held = []
    begun = asyncio.Event()

    async def fetch(build):
        held.append("source")
        build.stack.callback(held.clear)
        begun.set()
        await asyncio.Event().wait()

    bridge = Bridge(jobs=None, posted_uploads=None, worker=None, make_methods=None)
    solves = Solves(bridge=bridge, exporter=None, history=BuildHistory(tmp_path, Workers()))
    solving = asyncio.create_task(solves.solve(SolveRequest(Ref="a")))
    build = await bridge.running.get("a")
    fetching = asyncio.create_task(build.run_task(fetch, build))
    await begun.wait()
    solving.cancel()
    await asyncio.wait([solving])
    for late in (fetching, build.run_task(fetch, build)):
        with pytest.raises(CallFailed, match="the build has ended"):
            await late
    assert held == []
