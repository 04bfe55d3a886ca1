"""Definitions of clients with a frontend of their own."""

import json

import pytest

from integration.build.driver import IMAGE, define, driving, shell
from integration.build.remains import check_gone
from integration.harness import eventually
from sampan.client.api import Client
from sampan.client.buildkit.session import SessionResources
from sampan.client.buildkit.solve import solve
from sampan.client.transport import EngineAddress
from sampan.rpc.calls import CallFailed
from sampan.wire.buildkit import gateway, llb
from sampan.wire.buildkit.common import Definition, Op, OpInput, SourceOp
from sampan.wire.buildkit.control import CacheEntry, CacheOptions, Exporter, SolveRequest
from sampan.wire.buildkit.llb import (
    ExecMount,
    FileAction,
    LlbOp,
)
from sampan.wire.buildkit.protobuf import encode


@pytest.fixture
def solved(engine, context):
    def run(name, *ops, caches=None):
        exporters = [Exporter("moby", {"name": name})]
        folders = {"c": str(context.parent / "c")}
        request = SolveRequest(definition=define(*ops), Exporters=exporters, Cache=caches)
        offer = SessionResources(directories={"src": str(context)}, caches=folders)
        client = Client(EngineAddress(engine.host))
        return solve(client, request, offer, on_status=lambda _: None, tick=lambda: None)

    return run


LOCAL = LlbOp(source=SourceOp("local://src", {"local.followpaths": '["a"]'}))


def test_file_and_exec_ops_on_an_image(solved, shown, context):
    (context / "a").write_text("local\n")
    (context / "b").write_text("not asked for")
    actions = [
        FileAction(input=0, secondaryInput=-1, output=-1, mkdir=llb.MkDirAction("/made")),
        FileAction(2, -1, -1, mkfile=llb.MkFileAction("/made/first", 0o600, b"made\n")),
        FileAction(
            3, 1, -1, copy=llb.CopyAction(mode=-1, src="/", dest="/made", dirCopyContents=True)
        ),
        FileAction(4, -1, 0, rm=llb.RmAction("/etc/group")),
    ]
    bind = ExecMount(input=1, dest="/src", output=-1, readonly=True)
    run = shell("cat first /src/a >all; echo $NAME >>all; ls /src >>all", bind)
    ops = (IMAGE, []), (LOCAL, []), (files(*actions), [0, 1]), (run, [2, 1])
    first = solved("t-llb", *ops)
    shows = "cat /made/all; ls /made; test -e /etc/group || echo gone"
    assert shown("t-llb", shows) == "made\nlocal\nllb\na\na\nall\nfirst\ngone\n"
    assert solved("t-llb", *ops)["containerimage.digest"] == first["containerimage.digest"]


def test_errors_are_reported(solved):
    with pytest.raises(CallFailed, match="exit code: 3"):
        solved("t-bad", (IMAGE, []), (shell("exit 3"), [0]))
    with pytest.raises(CallFailed, match="not supported"):
        solved("t-bad", (LlbOp(), []))


def files(*actions):
    return LlbOp(file=llb.FileOp(list(actions)))


COPY_ALL = FileAction(
    0, 1, 0, copy=llb.CopyAction(mode=-1, src="/", dest="/", dirCopyContents=True)
)


def test_a_mount_written_by_an_exec_op_is_an_output(solved, shown):
    mount = ExecMount(input=-1, dest="out", output=1)
    run = shell("echo kept > out/file; echo lost > /made/lost", mount)
    solved("t-mount", (IMAGE, []), (run, [0]), (files(COPY_ALL), [0, (1, 1)]))
    assert shown("t-mount", "cat /file; ls /made 2>&1 | tail -1").startswith("kept\n")
    assert "lost" not in shown("t-mount", "ls -a /")


def test_diffs_are_applied_to_other_states(solved, shown):
    """merge(other, diff(base, base without bin/rm, with a file))"""
    run = shell("rm /bin/rm; echo new > /new")
    diff = LlbOp(diff=llb.DiffOp(llb.DiffInput(0), llb.DiffInput(1)))
    merge = LlbOp(merge=llb.MergeOp([llb.MergeInput(0), llb.MergeInput(1)]))
    other = FileAction(0, -1, 0, mkfile=llb.MkFileAction("/other", 0o644, b"other\n"))
    ops = (IMAGE, []), (run, [0]), (diff, [0, 1]), (files(other), [0]), (merge, [3, 2])
    solved("t-merge", *ops)
    told = "cat /new /other; test -e /bin/rm || echo gone"
    assert shown("t-merge", told) == "new\nother\ngone\n"


def test_an_action_copies_from_another_one(solved, shown):
    actions = [
        FileAction(-1, -1, -1, mkfile=llb.MkFileAction("/first", 0o644, b"1\n")),
        FileAction(
            0,
            1,
            0,
            copy=llb.CopyAction(mode=-1, src="/first", dest="/copied/", createDestPath=True),
        ),
    ]
    solved("t-actions", (IMAGE, []), (files(*actions), [0]))
    assert shown("t-actions", "cat /copied/first") == "1\n"


def test_steps_of_definitions_are_cached_elsewhere(solved, shown, engine):
    mount = ExecMount(input=-1, dest="out", output=1)
    run = shell("head -c 99 /dev/urandom | md5sum > out/random", mount)
    ops = (IMAGE, []), (run, [0]), (files(COPY_ALL), [0, (1, 1)])
    entry = CacheEntry("local", {"dest": "c", "mode": "max", "compression": "zstd"})
    answer = solved("t-away", *ops, caches=CacheOptions(Exports=[entry]))
    first = shown("t-away", "cat /random")
    engine.docker("rmi", "-f", "t-away")
    engine.docker("builder", "prune", "-af")
    source = CacheEntry(
        "local", {"src": "c", "digest": json.loads(answer["cache.manifest"])["digest"]}
    )
    solved("t-away", *ops, caches=CacheOptions(Imports=[source]))
    assert shown("t-away", "cat /random") == first


async def test_a_client_looks_into_a_repository_as_buildx_does_for_a_policy(engine, url):
    attributes = {"git.fullurl": f"{url}/app.git"}
    source = SourceOp(f"git://{url.removeprefix('http://')}/app.git#feature:sub", attributes)
    async with driving(engine) as build:
        result = await build.solve((LlbOp(source=source), []))
        request = gateway.StatFileRequest(result, "Dockerfile")
        response = await build.ask("StatFile", request, gateway.StatFileResponse)
        assert response.stat.path == "Dockerfile"
        request = gateway.ReadFileRequest(result, "Dockerfile", gateway.FileRange(1, 4))
        assert (await build.ask("ReadFile", request, gateway.ReadFileResponse)).Data == b"ROM "
        listed = await build.ask("ReadDir", gateway.ReadDirRequest(result), gateway.ReadDirResponse)
        assert [entry.path for entry in listed.entries] == ["Dockerfile", "s.txt"]
        with pytest.raises(CallFailed, match="no such file or directory"):
            await build.ask("StatFile", gateway.StatFileRequest(result, "Dockerfile.rego"))
    check_gone(engine, "app.git")
    listing = ("buildx", "history", "ls", "--filter", "ref=looks")
    eventually(lambda: "Running" not in engine.sampan(*listing).stdout)


async def test_definitions_without_a_result_are_refused(engine):
    ops = [encode(IMAGE), encode(Op(inputs=[OpInput("sha256:0")]))]
    async with driving(engine) as build:
        with pytest.raises(CallFailed, match="invalid LLB definition"):
            await build.ask("Solve", gateway.FrontendRequest(definition=Definition(ops)))
