"""The options of RUN --mount: each one, alone and against the others."""

from functools import partial
from string import Template

import pytest

from sampan.builder.dockerfile.run_mounts import (
    BadMount,
    MountKind,
    RunMount,
    Sharing,
    read_mount,
    resolve_mount,
)


def mount(text, **variables):
    return resolve_mount(read_mount(text), lambda word: Template(word).safe_substitute(variables))


cache = partial(RunMount, kind=MountKind.CACHE, target="/c", readonly=False)
tmpfs = partial(RunMount, kind=MountKind.TMPFS, target="/t", readonly=False)
secret = partial(RunMount, kind=MountKind.SECRET, id="s")
ssh = partial(RunMount, kind=MountKind.SSH)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("target=/a", RunMount(kind=MountKind.BIND, target="/a")),
        ("type=bind,dst=/a", RunMount(target="/a")),
        ("destination=/a,source=b", RunMount(target="/a", source="b")),
        ("target=/a,src=b,from=one", RunMount(target="/a", source="b", source_name="one")),
        ("target=/a,rw", RunMount(target="/a", readonly=False)),
        ("target=/a,readwrite=true", RunMount(target="/a", readonly=False)),
        ("target=/a,readwrite=false", RunMount(target="/a")),
        ("target=/a,ro=0", RunMount(target="/a", readonly=False)),
        ("TYPE=bind,Target=/a", RunMount(target="/a")),
        ('"target=/a,b"', RunMount(target="/a,b")),
        ("type=cache,target=/c/", cache(target="/c/", id="/c")),
        ("type=cache,target=/c,id=x,sharing=private", cache(id="x", sharing=Sharing.PRIVATE)),
        ("type=cache,dst=/c,id=../x,sharing=locked", cache(id="../x", sharing=Sharing.LOCKED)),
        ("type=cache,dst=/c,mode=0700,uid=1,gid=2", cache(id="/c", mode=0o700, uid=1, gid=2)),
        ("type=cache,dst=/c,from=one,source=d", cache(id="/c", source_name="one", source="d")),
        ("type=cache,dst=/c,ro", cache(id="/c", readonly=True)),
        ("type=cache,dst=/c,readonly", cache(id="/c", readonly=True)),
        ("type=tmpfs,target=/t", tmpfs()),
        ("type=tmpfs,target=/t,size=64m", tmpfs(size_bytes=64 << 20)),
        ("type=secret,id=s", secret(target="/run/secrets/s")),
        ("type=secret,source=s", secret(target="/run/secrets/s")),
        ("type=secret,target=/x/s", secret(target="/x/s")),
        ("type=secret,id=s,env=S", secret(env="S")),
        ("type=secret,id=s,env=S,target=/s,required", secret(env="S", target="/s", required=True)),
        ("type=secret,dst=/s,mode=0444,uid=1,gid=2", secret(target="/s", mode=0o444, uid=1, gid=2)),
        ("type=secret,id=s,required=false", secret(target="/run/secrets/s")),
        ("type=ssh", ssh(id="default")),
        ("type=ssh,id=x,target=/s,required=true", ssh(id="x", target="/s", required=True)),
        ("type=ssh,id=x,mode=0666,uid=1,gid=2", ssh(id="x", mode=0o666, uid=1, gid=2)),
    ],
)
def test_option(text, expected):
    assert mount(text) == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("type=x,target=/a", 'unsupported mount type "x"'),
        ("target", "invalid field 'target' must be a key=value pair"),
        ("target=/a,nosuch=1", "unexpected key 'nosuch' in 'nosuch=1'"),
        ("type=bind", "bind mount requires a target"),
        ("type=cache", "cache mount requires a target"),
        ("target=/a,mode=0700", 'mode not allowed for "bind" type mounts'),
        ("type=tmpfs,target=/a,uid=1", 'uid not allowed for "tmpfs" type mounts'),
        ("type=tmpfs,target=/a,gid=1", 'gid not allowed for "tmpfs" type mounts'),
        ("target=/a,sharing=locked", "invalid cache sharing set for bind mount"),
        ("type=cache,target=/a,sharing=x", 'unsupported sharing value "x"'),
        ("type=cache,target=/a,size=1k", "unexpected key 'size' for mount type 'cache'"),
        ("target=/a,required", "unexpected key 'required' for mount type 'bind'"),
        ("type=tmpfs,target=/a,size=x", "invalid value for size: x"),
        ("type=cache,target=/a,mode=9", "invalid value 9 for mode"),
        ("type=cache,target=/a,uid=-1", "invalid value -1 for uid"),
        ("target=/a,ro=maybe", "invalid value for ro: maybe"),
        ("type=secret", "invalid secret mount. one of source, target required"),
        ("type=secret,id=a,source=b", "both source and id can't be set"),
        ("type=secret,id=a,from=b", "secret mount should not have a from"),
        ("dst=/a,from=$x", "'from' doesn't support variable expansion, define alias stage instead"),
    ],
)
def test_an_invalid_mount_is_refused(text, message):
    with pytest.raises(BadMount) as caught:
        mount(text)
    assert caught.value.message == message


def test_values_are_expanded_but_not_from():
    run_mount = mount("type=$k,target=$t,id=$i", k="cache", t="/c", i="n")
    assert (run_mount.kind, run_mount.target, run_mount.id) == ("cache", "/c", "n")
    assert read_mount("target=/a,from=x$").source_name == "x$"
