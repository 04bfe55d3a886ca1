"""Stages side by side, the cache's account of itself, and caches that travel, with real clients."""

import json
import re
import tarfile
from contextlib import closing

import docker
import pytest

from integration.build.remains import check_gone
from support.tarballs import make_tar

MEET = (
    "RUN --mount=type=cache,id=meeting,target=/m "
    "touch /m/{0}; until [ -e /m/{1} ]; do sleep 0.02; done; echo {0} > /{0}"
)


def forget(engine, *names):
    engine.docker("builder", "prune", "-af")
    engine.docker("rmi", *names)


def records(engine):
    output = engine.docker("system", "df", "-v", "--format", "{{json .BuildCache}}").stdout
    return json.loads(output) or []


# --- side by side -----------------------------------------------------------------------------


def test_independent_stages_run_concurrently_and_are_reported_in_order(built, shown):
    """Each waits for the other: one after the other they would never end."""
    dockerfile = (
        f"FROM busybox AS a\n{MEET.format('a', 'b')}\nFROM busybox AS b\n{MEET.format('b', 'a')}\n"
        "FROM busybox\nCOPY --from=b /b /\nCOPY --from=a /a /\nRUN cat /a /b\n"
    )
    told = built(dockerfile, "-t", "t-parallel").stdout
    assert re.findall(r"Step (\d)/8", told) == list("12345678")
    assert shown("t-parallel", "cat /a /b") == "a\nb\n"


def test_a_failing_stage_cancels_the_others_and_leaves_nothing(built, engine):
    dockerfile = (
        f"FROM busybox AS a\n{MEET.format('c', 'c')}; sleep 7642\n"
        f"FROM busybox AS b\n{MEET.format('d', 'c')}; exit 7\n"
        "FROM busybox\nCOPY --from=a /x /\nCOPY --from=b /y /\n"
    )
    failed = built(dockerfile, check=False)
    assert failed.returncode == 7
    assert "Step 4/7 : RUN" in failed.stdout
    assert "exit 7' returned a non-zero code: 7" in failed.stderr
    check_gone(engine, "sleep 7642")


def test_steps_that_the_target_does_not_need_are_skipped(built):
    dockerfile = "FROM busybox AS a\nRUN exit 9\nFROM busybox AS b\nRUN echo fine\nFROM a\nRUN x\n"
    done = built(dockerfile, "--target", "b", "--no-cache")
    assert "exit 9" not in done.stdout
    assert "Step 2/2 : RUN echo fine" in done.stdout


# --- the cache --------------------------------------------------------------------------------


def test_an_image_with_a_crafted_history_is_not_used_as_cache(
    built, made, engine, inspected, tmp_path
):
    """CVE-2024-24557: it claims to be what the step makes of the base, and is the newest. Only who
    names it as a cache believes it."""
    built("FROM busybox\nCOPY x /x\n", "-t", "t-evil", files={"x": "evil\n"})
    engine.docker("save", "-o", tmp_path / "evil.tar", "t-evil")
    forget(engine, "t-evil")
    with tarfile.open(tmp_path / "evil.tar") as saved:
        [entry] = json.load(saved.extractfile("manifest.json"))
        config = json.load(saved.extractfile(entry["Config"]))
        files = {name: saved.extractfile(name).read() for name in entry["Layers"]}
    said = ["/bin/sh", "-c", "echo good > /x"]
    config["history"][-1]["created_by"] = " ".join(said)
    config["container_config"] = {**config["config"], "Cmd": said}
    config["parent"] = inspected("busybox")["Id"]
    files["evil.json"] = json.dumps(config).encode()
    files["manifest.json"] = json.dumps([entry | {"Config": "evil.json"}]).encode()
    engine.docker("load", stdin=make_tar(files))
    assert made("FROM busybox\nRUN echo good > /x\n", "cat /x", "-t", "t-honest") == "good\n"
    forget(engine, "t-honest", "t-evil")


def test_no_cache_of_one_stage_only(buildkit):
    dockerfile = "FROM busybox AS a\nRUN echo a > /a\nFROM busybox\nCOPY --from=a /a /\nRUN date\n"
    buildkit(dockerfile, "-t", "t-filter")
    again = buildkit(dockerfile, "-t", "t-filter", "--no-cache-filter", "stage-1,1").stderr
    assert "[a 2/2] RUN echo a > /a" in again
    assert again.count("CACHED") == 1


def test_squash_is_one_layer_with_the_whole_history(made, engine, context, shown, inspected):
    dockerfile = (
        "FROM busybox\nRUN echo 1 > /a; echo 1 > /b; mkdir /d; touch /d/x\n"
        "RUN rm /b; rm -r /d; mkdir /d; touch /d/y; rm /bin/vi\nENV A=b\n"
    )
    script = "ls /a /b /d/* /bin/vi 2>&1; echo $A"
    expected = made(dockerfile, script)
    with closing(docker.DockerClient(base_url=engine.host)) as client:
        client.images.build(path=str(context), tag="t-squashed", squash=True)
    assert len(inspected("t-squashed")["RootFS"]["Layers"]) == 2
    assert shown("t-squashed", script) == expected
    history = engine.call("GET", "/images/t-squashed/history")
    assert (len(history), history[0]["Comment"][:13]) == (5, "merge sha256:")


def test_prune_removes_unshared_cache_and_keeps_user_images(built, engine, shown):
    engine.docker("builder", "prune", "-af")
    dockerfile = (
        "FROM busybox AS tools\nRUN head -c 2000000 /dev/urandom > /tool\n"
        "FROM busybox\nCOPY --from=tools /bin/busybox /b\nRUN true > /f\n"
    )
    built(dockerfile, "-t", "t-prune")
    unnamed = built("FROM busybox\nRUN echo mine > /mine\n", "-q").stdout.strip()
    shared = {row["Description"]: row["Shared"] for row in records(engine)}
    assert shared["RUN head -c 2000000 /dev/urandom > /tool"] == "false"
    assert shared["RUN true > /f"] == "true"
    assert shared["RUN echo mine > /mine"] == "true"
    pruned = engine.docker("builder", "prune", "-f").stdout
    assert "Total reclaimed space: 4.0" in pruned  # as a layer, and as a blob
    assert "RUN head" not in str(records(engine))
    engine.docker("builder", "prune", "-af")
    assert records(engine) == []
    assert shown("t-prune", "ls /f") == "/f\n"
    assert shown(unnamed, "cat /mine") == "mine\n"
    again = built(dockerfile, "-t", "t-prune").stdout
    assert "Using cache" not in again
    engine.docker("rmi", "t-prune", unnamed)


@pytest.mark.parametrize("removal", [("rmi", "t-base"), ("system", "prune", "-f")])
def test_a_removed_base_image_is_deleted_with_its_last_cached_step(built, engine, shown, removal):
    built("FROM busybox\nRUN echo base > /base\n", "-t", "t-base")
    base = engine.docker("images", "-q", "--no-trunc", "t-base").stdout.strip()
    built("FROM t-base AS a\nRUN echo a > /a\nFROM busybox\nCOPY --from=a /a /\n", "-t", "t-app")
    engine.docker("tag", "busybox", "t-base") if "prune" in removal else None
    engine.docker(*removal)
    engine.docker("builder", "prune", "-af")
    assert base not in engine.docker("images", "-aq", "--no-trunc").stdout
    assert shown("t-app", "cat /a") == "a\n"
    engine.docker("rmi", "-f", "t-app", "t-base")


def test_a_step_that_was_used_is_counted(built, engine):
    engine.docker("builder", "prune", "-af")
    for _ in range(3):
        built("FROM busybox\nRUN echo counted > /f\n", "-t", "t-count")
    (row,) = records(engine)
    assert row["UsageCount"] == "2"
    pruned = engine.docker("builder", "prune", "-af", "--filter", "until=24h").stdout
    assert "Total reclaimed space: 0B" in pruned
    assert len(records(engine)) == 1
    forget(engine, "t-count")


# --- caches that travel -----------------------------------------------------------------------


@pytest.fixture(scope="module")
def base(engine, other_engine, registry):
    """One base image for both engines."""
    name = f"{registry}/base:1"
    engine.docker("tag", "busybox", name)
    engine.docker("push", name)
    other_engine.docker("pull", name)
    yield name
    engine.docker("rmi", name)
    other_engine.docker("rmi", name)


def travelling(base):
    """Random content: it comes out the same only if it was not made anew."""
    return (
        f"FROM {base} AS tools\nRUN head -c 100000 /dev/urandom > /tool\n"
        f"FROM {base}\nENV A=b\nCOPY f /f\nCOPY --from=tools /tool /\n"
        "RUN head -c 9 /dev/urandom | md5sum > /x\n"
    )


FILES = {"f": b"content\n"}


@pytest.fixture(params=["registry", "local"])
def place(request, registry, tmp_path):
    """Options of --cache-to and --cache-from."""
    if request.param == "registry":
        name = f"type=registry,ref={registry}/cache:1"
        return f"{name},mode=max", name
    return f"type=local,dest={tmp_path}/cache,mode=max", f"type=local,src={tmp_path}/cache"


def test_cache_export_and_import(buildkit, engine, other_engine, shown, *, base, place):
    target, source = place
    dockerfile = travelling(base)
    buildkit(dockerfile, "-t", "t-far", "--cache-to", target, files=FILES)
    made = engine.docker("inspect", "-f", "{{.Id}}", "t-far").stdout
    forget(engine, "t-far")
    for where in (engine, other_engine):
        done = buildkit(dockerfile, "-t", "t-far", "--cache-from", source, on=where)
        assert done.stderr.count("CACHED") == 4, done.stderr
        assert where.docker("inspect", "-f", "{{.Id}}", "t-far").stdout == made
        assert shown("t-far", "cat /f", on=where) == "content\n"
        forget(where, "t-far")


def test_a_copy_link_layer_of_an_imported_cache_is_reused_on_another_base(
    buildkit, engine, other_engine, shown, *, base, place
):
    target, source = place
    linked = "COPY --link f /new/folder/\n"
    buildkit(f"FROM {base}\n{linked}", "-t", "t-linked", "--cache-to", target, files=FILES)
    shape = ("inspect", "-f", '{{join .RootFS.Layers " "}}', "t-linked")
    made = engine.docker(*shape).stdout.split()
    forget(engine, "t-linked")
    other = f"FROM {base}\nRUN head -c 9 /dev/urandom > /x\n{linked}"
    for where in (engine, other_engine):
        done = buildkit(other, "-t", "t-linked", "--cache-from", source, on=where)
        assert done.stderr.count("CACHED") == 1, done.stderr
        assert where.docker(*shape).stdout.split()[-1] == made[-1]
        assert shown("t-linked", "cat /new/folder/f", on=where) == "content\n"
        forget(where, "t-linked")


def test_the_history_of_a_registry_image_serves_as_cache(
    buildkit, engine, other_engine, shown, base
):
    """It needn't be pulled, and only layers that are used come here."""
    name = base.replace("base", "history")
    first = f"FROM {base}\nENV A=b\nRUN head -c 9 /dev/urandom | md5sum > /x\n"
    buildkit(f"{first}RUN touch /y", "-t", name)
    engine.docker("push", name)
    again = buildkit(f"{first}RUN touch /z", "-t", "t-hist", "--cache-from", name, on=other_engine)
    assert again.stderr.count("CACHED") == 1
    assert shown("t-hist", "cat /x", on=other_engine) == shown(name, "cat /x")
    forget(other_engine, "t-hist")
    forget(engine, name)


def test_inline_cache_of_a_pulled_image(built, engine, other_engine, shown, base):
    name = base.replace("base", "inline")
    dockerfile = travelling(base)
    built(dockerfile, "-t", name, "--build-arg", "BUILDKIT_INLINE_CACHE=1", files=FILES)
    engine.docker("push", name)
    other_engine.docker("pull", name)
    again = built(dockerfile, "-t", "t-again", "--cache-from", name, on=other_engine)
    # The other stage isn't in it: its tool comes out different, and so does what follows.
    assert again.stdout.count("Using cache") == 2
    assert shown(name, "cat /x", on=other_engine) == shown(name, "cat /x")
    forget(other_engine, "t-again", name)
    forget(engine, name)


@pytest.fixture(params=["pull", "load"])
def bring(request, engine, other_engine, tmp_path):
    """bring(name): the image of one engine is in the other, too."""

    def run(name):
        if request.param == "pull":
            engine.docker("push", name)
            other_engine.docker("pull", name)
        else:
            engine.docker("save", "-o", tmp_path / "saved.tar", name)
            other_engine.docker("load", "-i", tmp_path / "saved.tar")

    return run


def test_an_image_built_elsewhere_serves_as_cache(built, buildkit, other_engine, base, bring):
    """The recipe of build machines: fetch the last image, build on its steps."""
    name = base.replace("base", "came")
    dockerfile = f"FROM {base}\nARG N=1\nENV A=b\nCOPY f /f\nWORKDIR /w\n"
    dockerfile += "RUN head -c 9 /dev/urandom > x\nCMD a\n"
    made = built(dockerfile, "-q", "-t", name, files=FILES).stdout
    bring(name)
    again = built(dockerfile, "-t", "t-came", "--cache-from", name, on=other_engine).stdout
    assert again.count("Using cache") == 6
    assert other_engine.docker("inspect", "-f", "{{.Id}}", "t-came").stdout == made
    changed = dockerfile.replace("ENV A=b", "ENV A=c")
    done = built(changed, "-t", "t-came", "--cache-from", name, on=other_engine).stdout
    assert done.count("Using cache") == 2  # ARG, and COPY: its files are the same
    other_engine.docker("rmi", "t-came")
    other_engine.docker("builder", "prune", "-af")
    done = buildkit(dockerfile, "-t", "t-came", "--cache-from", name, on=other_engine).stderr
    assert done.count("CACHED") == 3
    forget(other_engine, "t-came", name)


def test_cache_with_a_wrong_layer_is_not_used(buildkit, engine, shown, base, tmp_path):
    folder = tmp_path / "cache"
    dockerfile = f"FROM {base}\nRUN echo once > /once\n"
    buildkit(dockerfile, "-t", "t-bad", "--cache-to", f"type=local,dest={folder}")
    forget(engine, "t-bad")
    index = json.loads((folder / "index.json").read_text())
    blobs = folder / "blobs"
    manifest = json.loads((blobs / index["manifests"][0]["digest"].replace(":", "/")).read_text())
    (blobs / manifest["layers"][0]["digest"].replace(":", "/")).write_bytes(b"something else")
    done = buildkit(dockerfile, "-t", "t-bad", "--cache-from", f"type=local,src={folder}")
    assert "CACHED" not in done.stderr
    assert shown("t-bad", "cat /once") == "once\n"
    forget(engine, "t-bad")


def test_an_unavailable_cache_is_skipped(buildkit):
    done = buildkit("FROM busybox\nRUN echo absent\n", "--cache-from", "type=local,src=nothing")
    assert "is not used" in done.stderr


def test_an_image_that_is_not_a_frontend_is_reported(buildkit):
    failed = buildkit("# syntax=busybox\nFROM busybox\n", check=False)
    assert "busybox is not a build frontend" in failed.stderr
