"""A client looks into a remote source before it builds, as buildx does for a policy."""

import pytest

from integration.build.driver import driving
from integration.build.remains import left
from integration.build.test_llb import IMAGE
from integration.build.test_remote_contexts import url  # noqa: F401 - a fixture
from integration.killing import wait_until
from sampan.rpc.calls import CallFailed
from sampan.wire.buildkit import gateway
from sampan.wire.buildkit.common import Definition, Op, OpInput, SourceOp
from sampan.wire.buildkit.llb import LlbOp
from sampan.wire.buildkit.protobuf import encode


async def test_files_of_a_repository(engine, url):  # noqa: F811
    bare = url.removeprefix("http://")
    source = SourceOp(f"git://{bare}/x.git#main", {"git.fullurl": f"{url}/x.git"})
    async with driving(engine) as build:
        result = await build.solve((LlbOp(source=source), []))
        request = gateway.StatFileRequest(result, "Dockerfile")
        found = await build.ask("StatFile", request, gateway.StatFileResponse)
        assert found.stat.path == "Dockerfile"
        request = gateway.ReadFileRequest(result, "Dockerfile", gateway.FileRange(1, 4))
        assert (await build.ask("ReadFile", request, gateway.ReadFileResponse)).Data == b"ROM "
        listed = await build.ask("ReadDir", gateway.ReadDirRequest(result), gateway.ReadDirResponse)
        assert [one.path for one in listed.entries] == ["Dockerfile", "f"]
        with pytest.raises(CallFailed, match="no such file or directory"):
            await build.ask("StatFile", gateway.StatFileRequest(result, "Dockerfile.rego"))
    wait_until(lambda: not left(engine, "x.git"), "the source is still there")
    listing = ("buildx", "history", "ls", "--filter", "ref=looks")
    wait_until(lambda: "Running" not in engine.sampan(*listing).stdout, "the build runs on")


async def test_definitions_without_a_result_are_refused(engine):
    ops = [encode(IMAGE), encode(Op(inputs=[OpInput("sha256:0")]))]
    async with driving(engine) as build:
        with pytest.raises(CallFailed, match="invalid LLB definition"):
            await build.ask("Solve", gateway.FrontendRequest(definition=Definition(ops)))
