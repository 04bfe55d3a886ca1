"""import, load and save."""

import asyncio
import io
import json
import tarfile

import pytest

from sampan.errors import InvalidArgument, NotFound, SampanError
from sampan.oci.platform import parse_platform
from sampan.oci.reference import parse_reference
from support.tarballs import make_tar, once


def collect(items):
    async def main():
        return [item async for item in items]

    return asyncio.run(main())


def import_(engine, data, **options):
    (item,) = collect(engine.importer.import_(once(data), **options))
    return engine.images.get(item["status"])


def load(engine, data, **options):
    return collect(engine.loader.load(once(data), **options))


def save(engine, *names):
    return b"".join(collect(engine.saver.save(names)))


def member(archive, name):
    with tarfile.open(fileobj=io.BytesIO(archive)) as opened:
        return json.load(opened.extractfile(name))


FILES = {"etc/hello": b"hi", "bin/x": b"#!"}


@pytest.mark.parametrize("compression", ["", "gz", "bz2", "xz"])
def test_import_makes_a_one_layer_image(engine, compression):
    image = import_(engine, make_tar(FILES, compression=compression), repo="imp", tag="t")
    assert len(image.spec.rootfs.diff_ids) == 1
    assert (engine.snapshots.get_upper_dir(image.chain_id) / "etc/hello").read_bytes() == b"hi"
    assert image.size_bytes == 4
    assert engine.images.resolve("imp:t").id == image.id
    assert image.spec.comment == "Imported from -"
    assert [e[0] for e in engine.seen()] == ["tag", "import"]


def test_import_with_a_message_and_changes_that_see_each_other(engine):
    changes = ['CMD ["cat","/x"]', "EXPOSE 80", "LABEL a=b", "WORKDIR a", "WORKDIR b", "USER u"]
    changes += ["ENV A=1 B=2", "ENV C=$A", "ENTRYPOINT run $A", "VOLUME /v", "STOPSIGNAL SIGINT"]
    changes += ["HEALTHCHECK NONE", "ONBUILD RUN x"]
    image = import_(engine, make_tar(FILES), message="hello", changes=changes)
    config = image.spec.config
    assert (config.Cmd, config.Entrypoint) == (["cat", "/x"], ["/bin/sh", "-c", "run $A"])
    assert (config.ExposedPorts, config.Labels) == ({"80/tcp": {}}, {"a": "b"})
    assert (config.WorkingDir, config.User, config.Env) == ("/a/b", "u", ["A=1", "B=2", "C=1"])
    assert (config.Volumes, config.StopSignal, config.OnBuild) == ({"/v": {}}, "SIGINT", ["RUN x"])
    assert (config.Healthcheck.Test, image.spec.history[-1].comment) == (["NONE"], "hello")


@pytest.mark.parametrize(
    ("data", "options"),
    [
        (b"garbage", {}),
        (make_tar({"x": b"y" * 9000})[:5000], {}),
        (make_tar({"x": b"y" * 9000}, compression="gz")[:60], {}),
        (make_tar(FILES), {"repo": "BAD"}),
        (make_tar(FILES), {"repo": "x", "tag": "b ad"}),
        (make_tar(FILES), {"repo": "x@sha256:" + "0" * 64}),
        (make_tar(FILES), {"changes": ["RUN x"]}),
        (make_tar(FILES), {"changes": ["NOSUCH x"]}),
        (make_tar(FILES), {"changes": ["EXPOSE nan"]}),
    ],
    ids=[
        "garbage",
        "truncated-tar",
        "truncated-gzip",
        "bad-repository",
        "bad-tag",
        "digest",
        "run-instruction",
        "unknown-instruction",
        "bad-port",
    ],
)
def test_bad_imports_leave_nothing(engine, data, options):
    with pytest.raises(SampanError):
        import_(engine, data, **options)
    assert engine.images.list() == []
    assert [p.name for p in (engine.root / "snapshots").iterdir()] == ["empty"]


def test_a_bad_change_is_reported(engine):
    with pytest.raises(InvalidArgument, match=r"^RUN is not a valid change command$"):
        import_(engine, make_tar(FILES), changes=["RUN x"])


def test_saved_images_are_loaded_with_their_names(engine):
    image = import_(engine, make_tar(FILES), repo="one")
    engine.tag(image, "two:x")
    data = save(engine, "one", "two:x")
    assert member(data, "manifest.json")[0]["RepoTags"] == ["one:latest", "two:x"]
    for reference in engine.images.list_tags(image.id):
        engine.images.untag(reference)
    engine.images.remove(image.id)
    assert load(engine, data) == [
        {"stream": "Loaded image: one:latest\n"},
        {"stream": "Loaded image: two:x\n"},
    ]
    assert engine.images.resolve("one").id == image.id
    assert [e[0] for e in engine.seen()[-2:]] == ["save", "load"]


def test_names_without_tag_save_all_tags_and_ids_none(engine):
    image = engine.tag(import_(engine, make_tar(FILES)), "x:1", "x:2")
    assert member(save(engine, "x"), "manifest.json")[0]["RepoTags"] == ["x:1", "x:2"]
    data = save(engine, image.id[7:19])
    assert member(data, "manifest.json")[0]["RepoTags"] is None
    assert load(engine, data) == [{"stream": f"Loaded image ID: {image.id}\n"}]


def test_a_moved_tag_is_reported(engine):
    old = import_(engine, make_tar(FILES), repo="x")
    data = save(engine, "x")
    new = import_(engine, make_tar({"other": b"z"}), repo="x")
    assert old.id != new.id
    assert load(engine, data)[0]["stream"] == (
        f"The image x:latest already exists, renaming the old one with ID {new.id} "
        "to empty string\n"
    )
    assert engine.images.find(parse_reference("x")).id == old.id


def test_layers_are_shown_and_a_truncated_archive_is_an_error_object(engine):
    image = import_(engine, make_tar({"big": b"x" * 2_000_000}), repo="x")
    data = save(engine, "x")
    engine.images.remove(image.id)
    engine.content.remove(image.layers[0].digest)
    assert "error" in load(engine, data[:1_000_000])[-1]
    assert engine.images.list() == []
    first = load(engine, data)[0]
    assert (first["status"], first["id"]) == ("Loading layer", image.spec.rootfs.diff_ids[0][7:19])


@pytest.mark.parametrize("data", [b"garbage", b"", make_tar(FILES)])
def test_a_foreign_archive_is_an_error_object(engine, data):
    (item,) = load(engine, data)
    assert item["error"] == item["errorDetail"]["message"] != ""
    assert engine.images.list() == []


@pytest.mark.parametrize("name", ["nosuch", "nosuch:tag", "sha256:" + "0" * 64])
def test_saving_a_missing_image(engine, name):
    with pytest.raises(NotFound, match=f"No such image: {name}"):
        save(engine, name)


class Served:
    """A web server of one answer: head and body as given, then silence or the end."""

    def __init__(self, head, body=b"", *, hang=False):
        self._answer = f"HTTP/1.1 {head}\r\n\r\n".encode() + body
        self._hang = hang

    async def _serve(self, reader, writer):
        self.asked = (await reader.readuntil(b"\r\n\r\n")).decode()
        writer.write(self._answer)
        await writer.drain()
        if self._hang:
            await reader.read()
        writer.close()

    async def import_(self, engine, user="", **options):
        server = await asyncio.start_server(self._serve, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        async with server:
            items = engine.importer.import_url(f"{user}127.0.0.1:{port}/x.tar", **options)
            return port, [item async for item in items]


def test_import_of_a_url_shows_progress(engine):
    data = make_tar(FILES, compression="gz")
    port, items = asyncio.run(
        Served(f"200 OK\r\nContent-Length: {len(data)}", data).import_(engine, repo="imp")
    )
    assert items[0] == {"status": f"Downloading from http://127.0.0.1:{port}/x.tar"}
    assert items[1]["status"] == "Importing"
    assert "id" not in items[1]
    assert items[-2]["progressDetail"] == {"current": len(data), "total": len(data)}
    image = engine.images.resolve("imp")
    assert items[-1] == {"status": image.id}
    assert image.spec.comment == f"Imported from 127.0.0.1:{port}/x.tar"


@pytest.mark.parametrize(
    ("served", "message"),
    [
        (Served("404 Not Found\r\nContent-Length: 4", b"gone"), "with status 404 Not Found: gone"),
        (Served("200 OK\r\nContent-Length: 2000000"), "larger than"),
        (Served("200 OK\r\nConnection: close", bytes(2 << 20)), "larger than"),
        (
            Served("200 OK\r\nContent-Length: 9000", bytes(10), hang=True),
            r"^Get \"http.*deadline exceeded",
        ),
        (Served("200 OK\r\nContent-Length: 9000", bytes(10)), r"^Get \"http.*unexpected EOF"),
        (Served("302 Found\r\nLocation: file:///etc/passwd\r\nContent-Length: 0"), "Get "),
    ],
)
def test_a_url_that_gives_no_archive_leaves_nothing(engine, served, message):
    with pytest.raises(SampanError, match=message):
        asyncio.run(served.import_(engine, repo="imp"))
    assert engine.images.list() == []


def test_import_of_a_url_sends_no_password_of_netrc(engine, tmp_path, monkeypatch):
    (tmp_path / "netrc").write_text("default login root password word\n")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    served = Served("200 OK\r\nConnection: close", make_tar(FILES))
    asyncio.run(served.import_(engine))
    assert "authorization" not in served.asked.lower()


def test_a_password_in_the_url_is_used_and_not_shown(engine):
    served = Served("200 OK\r\nConnection: close", make_tar(FILES))
    _, items = asyncio.run(served.import_(engine, user="ann:secret@"))
    assert "Authorization: Basic YW5uOnNlY3JldA==" in served.asked
    assert "secret" not in str(items)
    (image,) = engine.images.list()
    assert image.spec.comment.startswith("Imported from xxxxx:xxxxx@127.0.0.1:")
    with pytest.raises(NotFound) as caught:
        asyncio.run(Served("404 Not Found\r\n").import_(engine, user="ann:secret@"))
    assert "secret" not in caught.value.message


@pytest.mark.parametrize("source", ["%2Fdata%2Ffile.tar", "/data/file.tar", "http://", "a b.tar"])
def test_a_path_is_no_url(engine, source):
    with pytest.raises(InvalidArgument, match="invalid host name"):
        collect(engine.importer.import_url(source))


@pytest.mark.parametrize("name", ["macos", "macos/arm64", "windows"])
def test_images_of_other_systems_are_not_imported(engine, name):
    with pytest.raises(InvalidArgument, match="operating system is not supported"):
        import_(engine, make_tar(FILES), platform=parse_platform(name))


@pytest.mark.parametrize("source", ["file:///etc/passwd", "ftp://x/y"])
def test_only_web_addresses_are_fetched(engine, source):
    with pytest.raises(InvalidArgument, match="unsupported protocol scheme"):
        collect(engine.importer.import_url(source))
