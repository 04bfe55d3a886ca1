"""Push and pull against Debian's docker-registry."""

import re
from contextlib import aclosing

import pytest

from integration.registry.registry_parts import pulled, pushed, random_bytes, removed, texts
from sampan.errors import Denied, InvalidArgument, NotFound, SampanError
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.login import LoginRefused, RegistryLogins
from support.tarballs import make_tar, once
from support.web_servers import Nginx, proxy_to

pytestmark = pytest.mark.anyio


async def test_a_pushed_image_is_pulled_back_unchanged(registry, make_engine):
    engine = make_engine()
    name = f"{registry.host}/ns/app"
    files = {"etc/x": b"hello", "big": random_bytes(3 << 20)}
    image = await engine.add(f"{name}:v1", files, changes=["ENV A=b"])
    items = await pushed(engine, name, "v1")
    assert texts(items)[0] == f"The push refers to repository [{name}]"
    assert "Preparing" in texts(items)
    assert "Pushed" in texts(items)
    assert items[-1]["aux"]["Tag"] == "v1"
    digest = items[-1]["aux"]["Digest"]
    assert texts(items)[-2].startswith(f"v1: digest: {digest} size: ")
    assert engine.images.list_digests(image.id) == [f"{name}@{digest}"]

    gone = [f"{name}:v1", f"{name}@{digest}", image.id, image.chain_id]
    assert await removed(engine, f"{name}:v1") == gone
    assert engine.leftovers() == {"blobs": [], "ingest": [], "layers": []}

    items = await pulled(engine, name, "v1")
    assert items[0] == {"status": "Pulling from ns/app", "id": "v1"}
    assert [text for text in texts(items)[1:] if text != "Downloading"] == [
        *("Pulling fs layer", "Verifying Checksum", "Download complete", "Extracting"),
        *("Pull complete", f"Digest: {digest}", f"Status: Downloaded newer image for {name}:v1"),
    ]
    again = engine.images.resolve(f"{name}:v1")
    assert again.id == image.id
    assert again.spec.config.Env == ["A=b"]
    assert (engine.snapshots.get_upper_dir(again.chain_id) / "etc/x").read_bytes() == b"hello"
    assert again.size_bytes == image.size_bytes

    items = await pulled(engine, name, "v1")
    status = f"Status: Image is up to date for {name}:v1"
    assert texts(items) == ["Pulling from ns/app", f"Digest: {digest}", status]
    items = await pushed(engine, name, "v1")
    assert "Layer already exists" in texts(items)
    assert items[-1]["aux"]["Digest"] == digest
    actions = [(e.action, e.actor_id) for e in engine.log.list_history(0) if e.action != "tag"]
    assert actions.count(("pull", f"{name}:v1")) == 2
    assert actions.count(("push", f"{name}:v1")) == 2
    await engine.tagger.tag(f"{name}:v1", f"{registry.host}/two", "x")
    assert "Mounted from ns/app" in texts(await pushed(engine, f"{registry.host}/two", "x"))


async def test_by_digest_and_all_tags(registry, make_engine):
    engine = make_engine()
    name = f"{registry.host}/x"
    await engine.add(f"{name}:a", {"f": b"1"})
    await engine.tagger.tag(f"{name}:a", name, "b")
    items = await pushed(engine, name)
    digest = items[-1]["aux"]["Digest"]
    assert [item["aux"]["Tag"] for item in items if "aux" in item] == ["a", "b"]
    await removed(engine, f"{name}:a")
    await removed(engine, f"{name}:b")

    items = await pulled(engine, name, digest)
    assert items[0]["id"] == digest
    image = engine.images.resolve(f"{name}@{digest}")
    assert engine.images.list_tags(image.id) == []
    assert await removed(engine, f"{name}@{digest}")

    items = await pulled(engine, name)
    assert [i["id"] for i in items if i["status"] == "Pulling from x"] == ["a", "b"]
    assert texts(items)[-1] == f"Status: Downloaded newer image for {name}"


@pytest.mark.parametrize("compression", ["gz", "xz"])
async def test_layers_that_came_compressed(registry, make_engine, compression):
    engine = make_engine()
    name = f"{registry.host}/c"
    archive = make_tar({"f": b"data"}, compression=compression)
    items = engine.importer.import_(once(archive), repo=name, tag="t")
    [item async for item in items]
    image = engine.images.resolve(f"{name}:t")
    await pushed(engine, name, "t")
    await removed(engine, f"{name}:t")
    await pulled(engine, name, "t")
    assert engine.images.resolve(f"{name}:t").id == image.id


async def test_error_messages_match_docker(registry, make_engine):
    engine = make_engine()
    name = f"{registry.host}/ns/app"
    await engine.add(f"{name}:v1", {"f": b"1"})
    await pushed(engine, name, "v1")

    zero = "sha256:" + "0" * 64
    none = f"{registry.host}/none"
    unknown = "not found: manifest unknown: manifest unknown"
    for work, repository, tag, kind, message in (
        (pulled, name, "nope", NotFound, f"manifest for {name}:nope {unknown}"),
        (pulled, name, zero, NotFound, f"manifest for {name}@{zero} {unknown}"),
        (pulled, none, "latest", NotFound, ".*not found.*"),
        (pulled, none, "", NotFound, ".*repository name not known to registry.*"),
        (pulled, "127.0.0.1:1/x", "y", SampanError, ".*connection refused.*"),
        (pulled, name, "bad tag", InvalidArgument, "invalid tag format"),
        (pulled, "scratch", "latest", Denied, "'scratch' is a reserved name"),
        (pushed, none, "", NotFound, f"An image does not exist locally with the tag: {none}"),
        (pushed, name, "nope", NotFound, f"tag does not exist: {name}:nope"),
    ):
        with pytest.raises(kind) as caught:
            await work(engine, repository, tag)
        assert re.fullmatch(message, caught.value.message)


async def read_hint(work):
    with pytest.raises(SampanError) as caught:
        await work
    return caught.value.hint


async def test_a_missing_latest_tag_names_the_other_tags(registry, make_engine):
    engine = make_engine()
    name = f"{registry.host}/versions"
    for tag in ("v1", "v2", "sha256-0.sig"):
        await engine.add(f"{name}:{tag}", {"f": b"1"})
        await pushed(engine, name, tag)
    assert (await read_hint(pulled(engine, name, "latest"))).endswith("its tags: v1, v2")
    assert await read_hint(pulled(engine, f"{name}-missing", "latest")) == ""


async def test_a_push_over_the_upload_limit_of_nginx_names_the_setting(
    registry, make_engine, tmp_path
):
    engine = make_engine()
    site = f"location / {{ client_max_body_size 1m; {proxy_to(registry.host)} }}"
    with Nginx(tmp_path, site) as nginx:
        name = f"{nginx.address}/large"
        await engine.add(f"{name}:v1", {"f": random_bytes(2 << 20)})
        assert "client_max_body_size" in await read_hint(pushed(engine, name, "v1"))


@pytest.mark.parametrize("registry", [True], indirect=True, ids=["locked"])
async def test_only_an_anonymous_push_gets_a_login_hint(registry, make_engine):
    engine = make_engine()
    name = f"{registry.host}/private"
    await engine.add(f"{name}:v1", {"f": b"1"})
    assert f"sampan login {registry.host}" in await read_hint(pushed(engine, name, "v1"))
    assert await read_hint(pushed(engine, name, "v1", Credentials("me", "wrong"))) == ""


@pytest.mark.parametrize("registry", [True], indirect=True, ids=["locked"])
async def test_basic_authentication(registry, make_engine):
    engine = make_engine()
    name = f"{registry.host}/p"
    good = Credentials("me", "secret")
    bad = Credentials("me", "wrong")
    await engine.add(f"{name}:x", {"f": b"1"})
    for work in (pushed, pulled):
        with pytest.raises(SampanError, match="no basic auth credentials"):
            await work(engine, name, "x")
        with pytest.raises(SampanError, match="unauthorized: authentication required"):
            await work(engine, name, "x", bad)
        assert await work(engine, name, "x", good)
        await removed(engine, f"{name}:x")

    logins = RegistryLogins(registries=engine.registries)
    at = {"server_address": registry.host}
    assert await logins.login(Credentials("me", "secret", **at)) == ""
    with pytest.raises(LoginRefused, match="401 Unauthorized"):
        await logins.login(Credentials("me", "wrong", **at))


async def test_a_layer_that_another_image_has_is_not_fetched(registry, make_engine):
    engine = make_engine()
    name = f"{registry.host}/ns/app"
    files = {"big": random_bytes(1 << 20)}
    other = await engine.add("other:x", files)
    image = await engine.add(f"{name}:v1", files, changes=["ENV A=b"])
    await pushed(engine, name, "v1")
    await removed(engine, f"{name}:v1")
    items = await pulled(engine, name, "v1")
    assert "Already exists" in texts(items)
    assert "Downloading" not in texts(items)
    again = engine.images.resolve(f"{name}:v1")
    assert (again.id, again.layers) == (image.id, engine.images.get(other.id).layers)
    await removed(engine, "other:x")
    assert (engine.snapshots.get_upper_dir(again.chain_id) / "big").read_bytes() == files["big"]
    digest = items[-2]["status"].removeprefix("Digest: ")
    assert (await pushed(engine, f"{name}", "v1"))[-1]["aux"]["Digest"] == digest


async def test_unpushed_layers_compress_the_same_every_time(registry, make_engine):
    digests = set()
    for number in range(2):
        engine = make_engine(f"e{number}")
        name = f"{registry.host}/same{number}"
        await engine.add(f"{name}:x", {"f": b"same" * 1000})
        await pushed(engine, name, "x")
        (diff_id,) = engine.images.resolve(f"{name}:x").spec.rootfs.diff_ids
        (blob,) = engine.pusher.pushed_blobs.list_known(diff_id)
        digests.add(blob.blob.digest)
    assert len(digests) == 1


async def test_a_client_disconnect_cancels_the_pull_and_leaves_nothing(registry, make_engine):
    name = f"{registry.host}/l"
    maker = make_engine("maker")
    engine = make_engine()
    await maker.add(f"{name}:x", {"f": random_bytes(4 << 20)})
    await pushed(maker, name, "x")
    async with aclosing(engine.puller.pull(name, tag="x", credentials=ANONYMOUS)) as items:
        async for item in items:
            if item["status"] == "Downloading":
                break
    assert engine.images.list() == []
    engine.garbage.collect()
    assert engine.leftovers() == {"blobs": [], "ingest": [], "layers": []}
    assert await pulled(engine, name, "x")
