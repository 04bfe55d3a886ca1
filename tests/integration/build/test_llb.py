"""Definitions of clients with a frontend of their own."""

import json

import pytest

from sampan.client.api import Client
from sampan.client.buildkit.session import SessionOffer
from sampan.client.buildkit.solve import solve
from sampan.client.transport import EngineAddress
from sampan.oci.digest import sha256_of
from sampan.rpc.calls import CallFailed
from sampan.wire.buildkit.common import Definition, OpInput, SourceOp
from sampan.wire.buildkit.control import CacheEntry, CacheOptions, Exporter, SolveRequest
from sampan.wire.buildkit.llb import (
    CopyAction,
    DiffInput,
    DiffOp,
    DirectoryMaking,
    ExecMeta,
    ExecMount,
    ExecOp,
    FileAction,
    FileMaking,
    FileOp,
    LlbOp,
    MergeInput,
    MergeOp,
    Removal,
)
from sampan.wire.buildkit.protobuf import encode


def define(*ops):
    """Each is (LlbOp without inputs, the places of its inputs)."""
    encoded = []
    for op, inputs in (*ops, (LlbOp(), [len(ops) - 1])):
        places = [one if isinstance(one, tuple) else (one, 0) for one in inputs]
        op.inputs = [OpInput(sha256_of(encoded[place]), output) for place, output in places]
        encoded.append(encode(op))
    return Definition(encoded)


@pytest.fixture
def solved(engine, context):
    def run(name, *ops, caches=None):
        request = SolveRequest(
            definition=define(*ops),
            Exporters=[Exporter("moby", {"name": name})],
            Cache=caches,
        )
        offer = SessionOffer(
            directories={"src": str(context)}, caches={"c": str(context.parent / "c")}
        )
        client = Client(EngineAddress(engine.host))
        return solve(client, request, offer, on_status=lambda _: None, tick=lambda: None)

    return run


def program(*args, mounts=()):
    return LlbOp(
        exec=ExecOp(
            meta=ExecMeta(args=list(args), env=["NAME=llb"], cwd="/made"),
            mounts=[ExecMount(input=0, dest="/", output=0), *mounts],
        )
    )


IMAGE = LlbOp(source=SourceOp("docker-image://docker.io/library/busybox:latest"))
LOCAL = LlbOp(source=SourceOp("local://src", {"local.followpaths": '["a"]'}))


def test_files_and_programs_on_an_image(solved, shown, context):
    (context / "a").write_text("local\n")
    (context / "b").write_text("not asked for")
    actions = [
        FileAction(input=0, secondaryInput=-1, output=-1, mkdir=DirectoryMaking("/made")),
        FileAction(2, -1, -1, mkfile=FileMaking("/made/first", 0o600, b"made\n")),
        FileAction(3, 1, -1, copy=CopyAction(mode=-1, src="/", dest="/made", dirCopyContents=True)),
        FileAction(4, -1, 0, rm=Removal("/etc/group")),
    ]
    bind = ExecMount(input=1, dest="/src", output=-1, readonly=True)
    shell = program(
        "sh", "-c", "cat first /src/a >all; echo $NAME >>all; ls /src >>all", mounts=[bind]
    )
    ops = (IMAGE, []), (LOCAL, []), (LlbOp(file=FileOp(actions)), [0, 1]), (shell, [2, 1])
    first = solved("t-llb", *ops)
    shows = "cat /made/all; ls /made; test -e /etc/group || echo gone"
    assert shown("t-llb", "sh", "-c", shows) == "made\nlocal\nllb\na\na\nall\nfirst\ngone\n"
    assert solved("t-llb", *ops)["containerimage.digest"] == first["containerimage.digest"]


def test_what_is_wrong_is_told(solved):
    with pytest.raises(CallFailed, match="exit code: 3"):
        solved("t-bad", (IMAGE, []), (program("sh", "-c", "exit 3"), [0]))
    with pytest.raises(CallFailed, match="not supported"):
        solved("t-bad", (LlbOp(), []))


def files(*actions):
    return LlbOp(file=FileOp(list(actions)))


COPY_ALL = FileAction(0, 1, 0, copy=CopyAction(mode=-1, src="/", dest="/", dirCopyContents=True))


def at(place, output):
    """An input that is the other output of an operation."""
    return place, output


def test_what_a_program_leaves_in_a_mount_is_a_result(solved, shown):
    mount = ExecMount(input=-1, dest="out", output=1)
    run = program("sh", "-c", "echo kept > out/file; echo lost > /made/lost", mounts=[mount])
    solved("t-mount", (IMAGE, []), (run, [0]), (files(COPY_ALL), [0, at(1, 1)]))
    assert shown("t-mount", "sh", "-c", "cat /file; ls /made 2>&1 | tail -1").startswith("kept\n")
    assert "lost" not in shown("t-mount", "sh", "-c", "ls -a /")


def test_differences_are_put_on_other_states(solved, shown):
    """merge(other, diff(base, base without bin/rm, with a file))"""
    run = program("sh", "-c", "rm /bin/rm; echo new > /new", mounts=[])
    diff = LlbOp(diff=DiffOp(DiffInput(0), DiffInput(1)))
    merge = LlbOp(merge=MergeOp([MergeInput(0), MergeInput(1)]))
    other = FileAction(0, -1, 0, mkfile=FileMaking("/other", 0o644, b"other\n"))
    ops = (IMAGE, []), (run, [0]), (diff, [0, 1]), (files(other), [0]), (merge, [3, 2])
    solved("t-merge", *ops)
    told = "cat /new /other; test -e /bin/rm || echo gone"
    assert shown("t-merge", "sh", "-c", told) == "new\nother\ngone\n"


def test_an_action_copies_from_another_one(solved, shown):
    actions = [
        FileAction(-1, -1, -1, mkfile=FileMaking("/first", 0o644, b"1\n")),
        FileAction(
            0, 1, 0, copy=CopyAction(mode=-1, src="/first", dest="/copied/", createDestPath=True)
        ),
    ]
    solved("t-actions", (IMAGE, []), (files(*actions), [0]))
    assert shown("t-actions", "cat", "/copied/first") == "1\n"


def test_steps_of_definitions_are_cached_elsewhere(solved, shown, engine):
    mount = ExecMount(input=-1, dest="out", output=1)
    run = program("sh", "-c", "head -c 99 /dev/urandom | md5sum > out/random", mounts=[mount])
    ops = (IMAGE, []), (run, [0]), (files(COPY_ALL), [0, at(1, 1)])
    entry = CacheEntry("local", {"dest": "c", "mode": "max", "compression": "zstd"})
    answer = solved("t-away", *ops, caches=CacheOptions(Exports=[entry]))
    first = shown("t-away", "cat", "/random")
    engine.docker("rmi", "-f", "t-away")
    engine.docker("builder", "prune", "-af")
    source = CacheEntry(
        "local", {"src": "c", "digest": json.loads(answer["cache.manifest"])["digest"]}
    )
    solved("t-away", *ops, caches=CacheOptions(Imports=[source]))
    assert shown("t-away", "cat", "/random") == first
