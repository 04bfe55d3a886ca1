"""A client that drives a build itself, through LLBBridge."""

import asyncio
import json
from contextlib import asynccontextmanager

import pytest

from sampan.client.api import Client
from sampan.client.buildkit.calls import open_upgraded
from sampan.client.buildkit.transport import UpgradedStream
from sampan.client.transport import EngineAddress
from sampan.oci.digest import sha256_of
from sampan.rpc.calls import CallFailed
from sampan.rpc.connection import GrpcConnection
from sampan.wire.buildkit import gateway
from sampan.wire.buildkit.common import Definition, Empty, OpInput, SourceOp
from sampan.wire.buildkit.control import SolveRequest
from sampan.wire.buildkit.llb import ExecMeta, ExecMount, ExecOp, LlbOp
from sampan.wire.buildkit.processes import ExecMessage, InitMessage, NewContainerRequest
from sampan.wire.buildkit.protobuf import decode, encode

BRIDGE = "/moby.buildkit.v1.frontend.LLBBridge/"
BUILD = [("buildkit-controlapi-buildid", "looks")]
ALL = bytes([0, 1, 2])

IMAGE = LlbOp(source=SourceOp("docker-image://docker.io/library/busybox:latest"))


def define(*ops):
    """Each is (LlbOp without inputs, its inputs); an input is a place, or (place, output)."""
    encoded = []
    for op, inputs in (*ops, (LlbOp(), [len(ops) - 1])):
        places = [
            step_input if isinstance(step_input, tuple) else (step_input, 0)
            for step_input in inputs
        ]
        op.inputs = [OpInput(sha256_of(encoded[place]), output) for place, output in places]
        encoded.append(encode(op))
    return Definition(encoded)


def shell(script, *mounts):
    meta = ExecMeta(args=["sh", "-c", script], env=["NAME=llb"], cwd="/made")
    return LlbOp(exec=ExecOp(meta=meta, mounts=[ExecMount(input=0, dest="/", output=0), *mounts]))


@asynccontextmanager
async def connected(engine):
    hijacked = open_upgraded(Client(EngineAddress(engine.host)), "/grpc", {})
    control = GrpcConnection(UpgradedStream(hijacked), is_client=True, methods={})
    running = asyncio.ensure_future(control.run())
    try:
        yield control
    finally:
        control.close()
        await running
        hijacked.stream.close()


class Driver:
    """One build that its client drives, and the call for its programs."""

    def __init__(self, control, programs):
        self._control = control
        self._programs = programs

    async def ask(self, method, request, kind=Empty):
        async with self._control.call(f"{BRIDGE}{method}", BUILD) as call:
            await call.send(encode(request))
            await call.finish()
            return decode(kind, await call.receive() or b"")

    async def solve(self, *ops):
        """The name of the result."""
        request = gateway.FrontendRequest(definition=define(*ops))
        return (await self.ask("Solve", request, gateway.FrontendResponse)).result.ref.id

    async def fail(self, script, *mounts):
        """Run a script that fails, and return the failure's details."""
        result = await self.solve((IMAGE, []), (shell(script, *mounts), [0]))
        with pytest.raises(CallFailed, match=r"exit code: [13]") as told:
            await self.ask("Evaluate", gateway.EvaluateRequest(result))
        return json.loads(told.value.status.details[-1].value)

    async def container(self, result=None, name="c", **more):
        """Make a container of a result, or of busybox."""
        mounts = [ExecMount(dest="/", resultID=result or await self.solve((IMAGE, [])))]
        await self.ask("NewContainer", NewContainerRequest(name, mounts, **more))

    async def read(self, container, path):
        request = gateway.ReadFileRequest(container, path)
        return (await self.ask("ReadFileContainer", request, gateway.ReadFileResponse)).Data

    async def say(self, name, **what):
        await self._programs.send(encode(ExecMessage(name, **what)))

    async def begin(self, *args, name="p", container="c", **more):
        init = InitMessage(container, ExecMeta(args=list(args), cwd="/"), ALL, **more)
        await self.say(name, Init=init)
        assert (await self.hear()).Started is not None

    async def hear(self):
        return decode(ExecMessage, await self._programs.receive())

    async def end(self):
        """(standard output, standard error, exit)"""
        said = {1: b"", 2: b""}
        ended = None
        while True:
            message = await self.hear()
            if message.File is not None:
                said[message.File.Fd] += message.File.Data
            elif message.Exit is not None:
                ended = message.Exit
            elif message.Done is not None:
                return said[1], said[2], ended

    async def run(self, *args, **more):
        await self.begin(*args, **more)
        return await self.end()


@asynccontextmanager
async def driving(engine):
    async with (
        connected(engine) as control,
        control.call("/moby.buildkit.v1.Control/Solve") as solving,
    ):
        await solving.send(encode(SolveRequest(Ref="looks")))
        async with control.call(f"{BRIDGE}ExecProcess", BUILD) as programs:
            yield Driver(control, programs)
