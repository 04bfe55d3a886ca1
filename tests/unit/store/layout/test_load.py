# ruff: noqa: PTH208 - names are what is compared
"""Archives of all engines are taken in; damaged ones change nothing that can be seen."""

import gzip
import hashlib
import io
import json
import os
import tarfile

import pytest

from sampan.errors import DataLoss, InvalidArgument, SampanError
from sampan.oci import mediatypes
from sampan.oci.digest import chain_ids, sha256_of
from sampan.oci.reference import parse_reference
from sampan.store.layout.load import ImageLoader
from sampan.store.layout.save import ImageSaver
from tarballs import bare, make_tar


@pytest.fixture
def loader(store):
    return ImageLoader(**store.stores)


def config_of(*plains, comment=""):
    diff_ids = [sha256_of(plain) for plain in plains]
    document = {"os": "linux", "comment": comment, "rootfs": {"diff_ids": diff_ids}}
    return json.dumps(document).encode()


def hexed(data):
    return hashlib.sha256(data).hexdigest()


def archive(files, links=()):
    return make_tar(files, [bare(name, tarfile.SYMTYPE, linkname=to) for name, to in links])


def save(store, *images):
    out = io.BytesIO()
    ImageSaver(store.content).save(images, out)
    return out.getvalue()


def with_layers(files, *paths):
    manifest = json.loads(files["manifest.json"])
    manifest[0]["Layers"] = paths
    return files | {"manifest.json": json.dumps(manifest).encode()}


def legacy(config, layers, tags=("app:1",), paths=None):
    """As engines before 25 wrote it."""
    paths = paths or [f"{number:064x}/layer.tar" for number in range(len(layers))]
    name = f"{hexed(config)}.json"
    manifest = [{"Config": name, "RepoTags": list(tags) or None, "Layers": paths}]
    files = dict(zip(paths, layers, strict=True))
    files |= {f"{paths[0].split('/')[0]}/VERSION": b"1.0", f"{paths[0].split('/')[0]}/json": b"{}"}
    return {**files, name: config, "manifest.json": json.dumps(manifest).encode()}


def load(loader, data):
    return loader.load(io.BytesIO(data))


@pytest.fixture
def layers():
    return [make_tar({"a": b"1" * 3000}), make_tar({"b": b"2", ".wh.a": b""})]


def test_archives_of_old_engines_are_taken_in(store, loader, layers):
    config = config_of(*layers)
    (loaded,) = load(loader, archive(legacy(config, layers)))
    image = loaded.image
    assert image.id == sha256_of(config)
    assert [name.familiar for name in loaded.references] == ["app:1"]
    assert store.images.resolve("app:1") == image
    assert image.size_bytes == 3001
    assert (store.snapshots.upper(image.chain_id) / "b").read_text() == "2"
    assert [layer.digest for layer in image.layers] == [sha256_of(data) for data in layers]


def test_compressed_layers_and_compressed_archives(store, loader, layers):
    packed = [gzip.compress(layers[0]), layers[1]]
    (loaded,) = load(loader, gzip.compress(archive(legacy(config_of(*layers), packed))))
    assert loaded.image.layers[0].digest == sha256_of(packed[0])
    assert loaded.image.layers[0].mediaType == mediatypes.DOCKER_LAYER_GZIP


def test_layers_that_are_links_to_others(store, loader, layers):
    config = config_of(layers[0], layers[0])
    files = with_layers(
        legacy(config, [layers[0]], paths=["1/layer.tar"]), "1/layer.tar", "2/layer.tar"
    )
    (loaded,) = load(loader, archive(files, links=[("2/layer.tar", "../1/layer.tar")]))
    assert len(loaded.image.layers) == 2
    assert len(store.snapshots.lowers(loaded.image.chain_id)) == 1


@pytest.mark.parametrize("prefix", ["../", "./", "/", "z/../", "../../"])
def test_names_are_those_of_a_root_of_its_own(loader, layers, prefix):
    files = legacy(config_of(*layers), layers)
    renamed = {f"{prefix}{name}": data for name, data in files.items()} | {"../evil": b"x"}
    (loaded,) = load(loader, archive(renamed))
    assert [name.familiar for name in loaded.references] == ["app:1"]


def test_oci_layouts_without_dockers_manifest(store, loader, layers):
    config, packed = config_of(*layers), [gzip.compress(data) for data in layers]

    def entry(kind, data, **more):
        return {"mediaType": kind, "digest": sha256_of(data), "size": len(data), **more}

    manifest = json.dumps(
        {
            "schemaVersion": 2,
            "config": entry(mediatypes.OCI_CONFIG, config),
            "layers": [entry(mediatypes.OCI_LAYER_GZIP, data) for data in packed],
        }
    ).encode()
    names = [
        {"annotations": {"io.containerd.image.name": "docker.io/library/app:1"}},
        {"annotations": {"org.opencontainers.image.ref.name": "reg.example/app:2"}},
        {"annotations": {"org.opencontainers.image.ref.name": "latest"}},
    ]
    index = {
        "schemaVersion": 2,
        "manifests": [entry(mediatypes.OCI_MANIFEST, manifest, **name) for name in names],
    }
    files = {f"blobs/sha256/{hexed(data)}": data for data in (config, manifest, *packed)}
    files |= {"index.json": json.dumps(index).encode(), "oci-layout": b"{}"}
    (loaded,) = load(loader, archive(files))
    assert [name.familiar for name in loaded.references] == ["app:1", "reg.example/app:2"]


def test_names_that_move_are_told(store, loader, layers):
    (one,) = load(loader, archive(legacy(config_of(layers[0]), layers[:1])))
    (two,) = load(loader, archive(legacy(config_of(layers[0], comment="new"), layers[:1])))
    assert two.replaced == ((parse_reference("app:1"), one.image.id),)
    assert store.images.references(one.image.id) == []


def test_blobs_that_are_there_are_not_taken_in_again(store, loader, layers, tmp_path):
    (loaded,) = load(loader, archive(legacy(config_of(*layers), layers)))
    seen = []
    (again,) = loader.load(
        io.BytesIO(save(store, (loaded.image, loaded.references))),
        lambda *facts: seen.append(facts),
    )
    assert again.image.id == loaded.image.id
    assert seen == []


def test_one_layer_in_two_images_at_different_places(store, loader, layers):
    one = legacy(config_of(layers[0]), layers[:1], ["a:1"], ["1/layer.tar"])
    two = legacy(
        config_of(layers[1], layers[0]), layers[::-1], ["b:1"], ["2/layer.tar", "1/layer.tar"]
    )
    manifest = json.loads(one["manifest.json"]) + json.loads(two["manifest.json"])
    found = load(loader, archive({**one, **two, "manifest.json": json.dumps(manifest).encode()}))
    for loaded in found:
        assert (store.snapshots.upper(loaded.image.chain_id) / "a").exists()


def assert_nothing_seen(store, tmp_path):
    assert store.images.list() == []
    assert list(store.snapshots.walk()) == []
    assert os.listdir(tmp_path / "snapshots") == ["empty"]
    assert os.listdir(tmp_path / "content/ingest") == []


@pytest.mark.parametrize("data", [b"garbage\n", b"garbage" * 1000, b""])
def test_what_is_no_archive_is_refused(store, loader, tmp_path, data):
    with pytest.raises(InvalidArgument):
        load(loader, data)
    assert_nothing_seen(store, tmp_path)


@pytest.mark.parametrize("part", [0.02, 0.3, 0.6])
def test_truncated_archives_are_refused(store, loader, layers, tmp_path, part):
    data = archive(legacy(config_of(*layers), layers)).rstrip(b"\0")
    with pytest.raises(InvalidArgument):
        load(loader, data[: int(len(data) * part)])
    assert_nothing_seen(store, tmp_path)


@pytest.mark.parametrize(
    "change",
    [
        lambda files, manifest: manifest[0].update(Layers=["nosuch/layer.tar"]),
        lambda files, manifest: manifest[0].update(Layers=[]),
        lambda files, manifest: manifest[0].update(Config="../../etc/passwd"),
        lambda files, manifest: manifest[0].update(RepoTags=["Bad Name"]),
        lambda files, manifest: manifest[0].update(RepoTags=5),
        lambda files, manifest: files.pop(manifest[0]["Config"]),
        lambda files, manifest: files.update({manifest[0]["Config"]: b"{}"}),
        lambda files, manifest: files.update({manifest[0]["Layers"][0]: b"garbage" * 100}),
        lambda files, manifest: files.update({manifest[0]["Layers"][0]: bytes(1024)}),
    ],
)
def test_archives_that_lie_are_refused(store, loader, layers, tmp_path, change):
    files = legacy(config_of(*layers), layers)
    manifest = json.loads(files["manifest.json"])
    change(files, manifest)
    files["manifest.json"] = json.dumps(manifest).encode()
    with pytest.raises((InvalidArgument, DataLoss)):
        load(loader, archive(files))
    assert_nothing_seen(store, tmp_path)


def test_images_of_other_systems_are_refused(store, loader, layers, tmp_path):
    config = config_of(*layers).replace(b'"linux"', b'"windows"')
    with pytest.raises(InvalidArgument, match="cannot load windows image on linux"):
        load(loader, archive(legacy(config, layers)))
    assert_nothing_seen(store, tmp_path)


def test_lies_about_layers_are_told_in_dockers_words(loader, layers):
    with pytest.raises(InvalidArgument) as caught:
        load(loader, archive(legacy(config_of(layers[0]), layers)))
    assert caught.value.message == "invalid manifest, layers length mismatch: expected 2, got 1"
    with pytest.raises(InvalidArgument) as caught:
        load(loader, archive(legacy(config_of(layers[0]), layers[1:])))
    first, second = (sha256_of(data) for data in layers)
    assert caught.value.message == (
        f'invalid diffID for layer 0: expected "{first}", got "{second}"'
    )


@pytest.mark.parametrize("body", [b'{"a": 1}', b"not the layer at all"])
def test_blobs_under_a_wrong_name_are_refused(store, loader, tmp_path, body):
    if not body.startswith(b"{"):
        body = make_tar({"a": body})
    name = f"blobs/sha256/{hexed(b'other')}"
    with pytest.raises(DataLoss, match="digest"):
        load(loader, archive({name: body, "manifest.json": b"[]"}))
    assert_nothing_seen(store, tmp_path)


def test_an_archive_without_an_index_says_so(store, loader):
    with pytest.raises(InvalidArgument, match=r"manifest\.json"):
        load(loader, archive({"some": b"file"}))


def test_link_loops_end(store, loader, layers):
    files = with_layers(legacy(config_of(layers[0]), layers[:1], paths=["1/layer.tar"]), "a")
    with pytest.raises(InvalidArgument, match="links"):
        load(loader, archive(files, links=[("a", "b"), ("b", "a")]))


def test_what_is_saved_is_what_is_loaded(store, loader, layers, tmp_path):
    packed = [gzip.compress(data) for data in layers]
    (loaded,) = load(loader, archive(legacy(config_of(*layers), packed, ["app:1", "x/y:2"])))

    data = save(store, (loaded.image, loaded.references))
    assert data == save(store, (loaded.image, loaded.references))
    with tarfile.open(fileobj=io.BytesIO(data)) as found:
        read = {member.name: member for member in found.getmembers()}
        (manifest,) = json.load(found.extractfile("manifest.json"))
        names = json.load(found.extractfile("repositories"))
        index = json.load(found.extractfile("index.json"))
        for path, plain in zip(manifest["Layers"], layers, strict=True):
            assert found.extractfile(path).read() == plain
        config = found.extractfile(manifest["Config"]).read()
    assert sha256_of(config) == loaded.image.id
    assert manifest["RepoTags"] == ["app:1", "x/y:2"]
    assert set(names) == {"app", "x/y"}
    assert len(index["manifests"]) == 2
    assert "oci-layout" in read
    for image in store.images.list():
        store.images.remove(image.id)
    for snapshot in reversed(list(store.snapshots.walk())):
        store.snapshots.remove(snapshot.key)
    for digest in list(store.content.list()):
        store.content.remove(digest)
    (again,) = load(loader, data)
    assert again.image.id == loaded.image.id
    assert again.references == loaded.references
    assert chain_ids(again.image.spec.rootfs.diff_ids)[-1] == again.image.chain_id


def test_members_may_have_any_names(store, loader, layers):
    """As crane, ko, kaniko and Jib write them."""
    config = config_of(*layers)
    packed = [gzip.compress(data) for data in layers]
    names = [f"{hexed(packed[0])}.tar.gz", "some layer"]
    manifest = [{"Config": sha256_of(config), "RepoTags": ["app:1"], "Layers": names}]
    files = {sha256_of(config): config, **dict(zip(names, packed, strict=True))}
    (loaded,) = load(
        loader, archive({**files, "README": b"hi", "manifest.json": json.dumps(manifest).encode()})
    )
    assert loaded.image.id == sha256_of(config)
    assert [layer.digest for layer in loaded.image.layers] == [sha256_of(data) for data in packed]


@pytest.mark.parametrize("blank", [{"blank_0": b""}, {}])
def test_layers_that_are_here_may_be_empty_or_absent(store, loader, layers, blank):
    """As Spring Boot and buildpacks write them; here the layer is a compressed one."""
    packed = gzip.compress(layers[0])
    (base,) = load(loader, archive(legacy(config_of(layers[0]), [packed])))
    config = config_of(*layers)
    files = with_layers(legacy(config, layers[1:], ["app:2"], ["new.tar"]), "blank_0", "new.tar")
    (loaded,) = load(loader, archive({**blank, **files}))
    assert loaded.image.layers[0] == base.image.layers[0]
    assert len(store.snapshots.lowers(loaded.image.chain_id)) == 1


def test_an_empty_layer_that_isnt_here_is_missing(loader, layers):
    with pytest.raises(InvalidArgument, match="layer 'blank_0' is missing"):
        load(loader, archive(legacy(config_of(layers[0]), [b""], paths=["blank_0"])))


def test_layers_that_are_here_compressed_are_not_stored_again(store, loader, layers):
    packed = [gzip.compress(data) for data in layers]
    (loaded,) = load(loader, archive(legacy(config_of(*layers), packed)))
    (again,) = load(loader, save(store, (loaded.image, loaded.references)))
    assert again.image.layers == loaded.image.layers
    assert not store.content.has(sha256_of(layers[0]))


def v1(old_id, parent=None, **more):
    made = {"container_config": {"Cmd": ["/bin/sh", "-c", f"make {old_id}"]}, "os": "linux"}
    config = {"id": old_id, "created": "2014-01-01T00:00:00Z", "config": {"Cmd": ["sh"]}, **made}
    return json.dumps(config | ({"parent": parent} if parent else {}) | more).encode()


def test_archives_from_before_docker_1_10(store, loader, layers):
    files = {
        "b/VERSION": b"1.0",
        "b/json": v1("b", "a"),
        "b/layer.tar": layers[1],
        "a/VERSION": b"1.0",
        "a/json": v1("a"),
        "a/layer.tar": layers[0],
        "c/json": v1("c", "b"),
        "c/layer.tar": b"",
        "repositories": json.dumps({"app": {"1": "b", "2": "c"}}).encode(),
    }
    first, second, third = load(loader, archive(files))
    assert [name.familiar for name in second.references] == ["app:1"]
    image = store.images.resolve("app:2")
    assert image.spec.rootfs.diff_ids == tuple(sha256_of(data) for data in (*layers, b""))
    assert [entry.created_by for entry in image.spec.history] == [
        f"/bin/sh -c make {name}" for name in "abc"
    ]
    assert image.spec.config.Cmd == ["sh"]
    assert (image.parent, store.images.get(second.image.id).parent) == (
        second.image.id,
        first.image.id,
    )
    assert (store.snapshots.upper(second.image.chain_id) / "b").read_text() == "2"
    assert third.image.id == image.id


@pytest.mark.parametrize(
    "change",
    [
        {"a/json": v1("a", "a")},
        {"a/json": v1("a", "nosuch")},
        {"a/json": b'{"parent": 5}'},
        {"a/json": b"{"},
        {"repositories": b'{"app": {"1": "nosuch"}}'},
        {"repositories": b"[]"},
        {"a/layer.tar": b"no layer"},
    ],
)
def test_old_archives_that_lie_are_refused(store, loader, layers, tmp_path, change):
    files = {"a/json": v1("a"), "a/layer.tar": layers[0], "repositories": b'{"app": {"1": "a"}}'}
    with pytest.raises(InvalidArgument):
        load(loader, archive(files | change))
    assert_nothing_seen(store, tmp_path)


def history_of(*steps):
    return [{"created_by": step} for step in steps]


def test_parents_come_back_with_their_children(store, loader, layers):
    base = json.loads(config_of(layers[0])) | {"history": history_of("one")}
    child = json.loads(config_of(*layers)) | {"history": history_of("one", "two")}
    stranger = json.loads(config_of(*layers)) | {"history": history_of("x", "two")}
    configs = [json.dumps(config).encode() for config in (child, base, stranger)]
    files = {f"{hexed(data)}.json": data for data in configs} | {"1": layers[0], "2": layers[1]}
    manifest = [
        {
            "Config": f"{hexed(data)}.json",
            "RepoTags": [f"app:{number}"],
            "Layers": ["1", "2"][: 1 if number == 1 else 2],
            "Parent": sha256_of(configs[1]),
        }
        for number, data in enumerate(configs)
    ]
    loaded = load(loader, archive(files | {"manifest.json": json.dumps(manifest).encode()}))
    images = [store.images.get(one.image.id) for one in loaded]
    assert [image.parent for image in images] == [images[1].id, None, None]
    with tarfile.open(fileobj=io.BytesIO(save(store, *((image, ()) for image in images)))) as found:
        saved = json.load(found.extractfile("manifest.json"))
    assert [entry.get("Parent") for entry in saved] == [images[1].id, None, None]


def test_loading_leaves_the_time_of_the_last_tag(store, loader, layers):
    data = archive(legacy(config_of(*layers), layers))
    (loaded,) = load(loader, data)
    assert loaded.image.tagged_ns == 0
    store.images.tag(parse_reference("mine:1"), loaded.image.id)
    before = store.images.get(loaded.image.id).tagged_ns
    (again,) = load(loader, data)
    assert again.image.tagged_ns == before > 0


def test_images_of_old_archives_get_the_ids_that_docker_gives_them(loader):
    """Seen from dockerd 20.10 for the very same archive."""
    words = {"Hostname": "h", "Env": None, "Cmd": ["/bin/sh", "-c", "#(nop) x <a> & b"]}
    config = {
        "id": "a" * 64,
        "created": "2015-01-02T03:04:05.123456789Z",
        "container": "f" * 64,
        "container_config": words | {"Labels": {}},
        "docker_version": "1.9.1",
        "author": "Ann <a@b>",
        "config": {"Hostname": "h", "Env": ["PATH=/bin"], "Cmd": ["sh"], "Volumes": None,
                   "Labels": {}},
        "architecture": "amd64",
        "os": "linux",
        "Size": 5,
    }  # fmt: skip
    files = {
        f"{'a' * 64}/json": json.dumps(config, separators=(",", ":")).encode(),
        f"{'a' * 64}/layer.tar": make_tar({"a": b"1"}, fmt=tarfile.USTAR_FORMAT),
        "repositories": b"{}",
    }
    (loaded,) = load(loader, archive(files))
    assert loaded.image.id == (
        "sha256:d08996e7394bed9730ec441bb6c7d0766721afcccb64371a15b5f6963909e701"
    )


@pytest.mark.parametrize(
    ("images", "depth", "said"),
    [(1, 100_000, "max depth exceeded"), (10_001, 1, "more than 10000 images or names")],
)
def test_an_archive_that_lists_too_much_is_refused(store, loader, images, depth, said):
    layer = archive({"a": b"1"})
    config = json.dumps({"rootfs": {"diff_ids": [sha256_of(layer)] * depth}}).encode()
    listed = [{"Config": "c.json", "Layers": ["l.tar"] * depth}] * images
    files = {"l.tar": layer, "c.json": config, "manifest.json": json.dumps(listed).encode()}
    with pytest.raises(SampanError, match=said):
        load(loader, archive(files))
    assert store.images.list() == list(store.snapshots.walk()) == []


def test_the_names_of_members_take_bounded_memory(loader, monkeypatch):
    monkeypatch.setattr("sampan.store.layout.load_members.MAX_DOCUMENTS", 100_000)
    with pytest.raises(InvalidArgument, match="names in it are too long"):
        load(loader, archive({f"{number:04000}": b"" for number in range(30)}))
