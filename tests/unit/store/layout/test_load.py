"""Archives of all engines are taken in; damaged ones change nothing that can be seen."""

import gzip
import io
import json
import tarfile

import pytest

from sampan.errors import DataLoss, InvalidArgument, SampanError
from sampan.oci import mediatypes
from sampan.oci.digest import compute_chain_ids, sha256_of
from sampan.oci.reference import parse_reference
from sampan.store.layout.load import ImageLoader
from sampan.store.layout.save import ImageSaver
from support.stores import open_storage
from support.tarballs import bare, make_tar

LAYERS = ONE, TWO = make_tar({"a": b"1" * 3000}), make_tar({"b": b"2", ".wh.a": b""})
PACKED = [gzip.compress(data) for data in LAYERS]


def as_json(document):
    return json.dumps(document).encode()


def config_of(*plains, **more):
    return as_json({"os": "linux", "rootfs": {"diff_ids": list(map(sha256_of, plains))}, **more})


def legacy(layers=LAYERS, config=None, **entry):
    """As engines before 25 wrote it; `entry` is what its manifest says besides, or instead."""
    files = {f"{number}/layer.tar": data for number, data in enumerate(layers)}
    entry = {"Config": "config.json", "RepoTags": ["app:1"], "Layers": list(files), **entry}
    files |= {"0/VERSION": b"1.0", "0/json": b"{}", "config.json": config or CONFIG}
    return files | {"manifest.json": as_json([entry])}


CONFIG = config_of(*LAYERS)


def link(name, target):
    return bare(name, tarfile.SYMTYPE, linkname=target)


@pytest.fixture
def load(store):
    """load(files or an archive, *links) returns what was loaded."""

    def run(files, *links, progress=()):
        data = make_tar(files, links) if isinstance(files, dict) else files
        return ImageLoader(**store.stores).load(io.BytesIO(data), *progress)

    return run


@pytest.fixture
def refuse(store, load, stages):
    """As `load`; returns the error, which has left nothing that can be seen."""

    def run(*given, kind=InvalidArgument):
        with pytest.raises(kind) as caught:
            load(*given)
        assert store.images.list() == list(store.snapshots.walk()) == []
        assert not stages()
        return caught.value.message

    return run


def save(store, *images):
    out = io.BytesIO()
    ImageSaver(store.content).save(images, out)
    return out.getvalue()


def names_of(loaded):
    return [name.familiar for name in loaded.references]


def test_archives_of_old_engines_are_loaded(store, load):
    (loaded,) = load(legacy())
    image = loaded.image
    assert (image.id, image.size_bytes, names_of(loaded)) == (sha256_of(CONFIG), 3001, ["app:1"])
    assert store.images.resolve("app:1") == image
    assert (store.snapshots.get_upper_dir(image.chain_id) / "b").read_text() == "2"
    assert [layer.digest for layer in image.layers] == [sha256_of(ONE), sha256_of(TWO)]


def test_compressed_layers_and_compressed_archives(load):
    (loaded,) = load(make_tar(legacy([PACKED[0], TWO]), compression="gz"))
    assert loaded.image.layers[0].digest == sha256_of(PACKED[0])
    assert loaded.image.layers[0].mediaType == mediatypes.DOCKER_LAYER_GZIP


def test_layers_that_link_to_other_layers(store, load):
    files = legacy([ONE], config_of(ONE, ONE), Layers=["0/layer.tar", "1/layer.tar"])
    (loaded,) = load(files, link("1/layer.tar", "../0/layer.tar"))
    assert len(loaded.image.layers) == 2
    assert len(store.snapshots.list_lower_dirs(loaded.image.chain_id)) == 1


@pytest.mark.parametrize("prefix", ["../", "./", "/", "z/../", "../../"])
def test_member_paths_are_resolved_inside_the_archive_root(load, prefix):
    (loaded,) = load({prefix + name: data for name, data in legacy().items()} | {"../evil": b"x"})
    assert names_of(loaded) == ["app:1"]


def test_oci_layouts_without_dockers_manifest(load):
    def entry(kind, data, **more):
        return {"mediaType": kind, "digest": sha256_of(data), "size": len(data), **more}

    config = entry(mediatypes.OCI_CONFIG, CONFIG)
    layers = [entry(mediatypes.OCI_LAYER_GZIP, data) for data in PACKED]
    manifest = as_json({"schemaVersion": 2, "config": config, "layers": layers})
    names = [
        {"io.containerd.image.name": "docker.io/library/app:1"},
        {"org.opencontainers.image.ref.name": "reg.example/app:2"},
        {"org.opencontainers.image.ref.name": "latest"},
    ]
    entries = [entry(mediatypes.OCI_MANIFEST, manifest, annotations=name) for name in names]
    files = {f"blobs/sha256/{sha256_of(data)[7:]}": data for data in (CONFIG, manifest, *PACKED)}
    files["index.json"] = as_json({"schemaVersion": 2, "manifests": entries})
    (loaded,) = load(files | {"oci-layout": b"{}"})
    assert names_of(loaded) == ["app:1", "reg.example/app:2"]


def test_moved_tags_are_reported(store, load):
    (loaded,) = load(legacy())
    (two,) = load(legacy([ONE], config_of(ONE)))
    assert two.replaced == ((parse_reference("app:1"), loaded.image.id),)
    assert store.images.list_tags(loaded.image.id) == []


@pytest.mark.parametrize("layers", [LAYERS, PACKED], ids=["plain", "compressed"])
def test_existing_layers_are_not_stored_again(store, load, layers):
    (loaded,) = load(legacy(layers))
    seen = []
    saved = save(store, (loaded.image, loaded.references))
    (again,) = load(saved, progress=[lambda *facts: seen.append(facts)])
    assert (again.image.id, again.image.layers) == (loaded.image.id, loaded.image.layers)
    assert not seen if layers is LAYERS else not store.content.has(sha256_of(ONE))


def test_one_layer_in_two_images_at_different_positions(store, load):
    files = {"1": ONE, "2": TWO, "one": config_of(ONE), "two": config_of(TWO, ONE)}
    manifest = [{"Config": "one", "Layers": ["1"]}, {"Config": "two", "Layers": ["2", "1"]}]
    loaded = load(files | {"manifest.json": as_json(manifest)})
    assert [
        (store.snapshots.get_upper_dir(result.image.chain_id) / "a").exists() for result in loaded
    ] == [
        1,
        1,
    ]


WHOLE = make_tar(legacy()).rstrip(b"\0")
WRONG_NAME = f"blobs/sha256/{sha256_of(b'other')[7:]}"


@pytest.mark.parametrize("part", [0, 0.02, 0.3, 0.6])
def test_truncated_archives_are_refused(refuse, part):
    assert refuse(WHOLE[: int(len(WHOLE) * part)])


@pytest.mark.parametrize("count", [1, 1000])
def test_input_that_is_not_an_archive_is_refused(refuse, count):
    assert refuse(b"garbage\n" * count)


@pytest.mark.parametrize(
    "files",
    [
        legacy(Layers=["nosuch/layer.tar"]),
        legacy(Layers=[]),
        legacy(Config="../../etc/passwd"),
        legacy(Config="absent.json"),
        legacy(RepoTags=["Bad Name"]),
        legacy(RepoTags=5),
        legacy(config=b"{}"),
        legacy([b"garbage" * 100, TWO]),
        legacy([bytes(1024), TWO]),
    ],
)
def test_inconsistent_archives_are_refused(refuse, files):
    assert refuse(files, kind=(InvalidArgument, DataLoss))


@pytest.mark.parametrize(
    ("files", "said"),
    [
        (legacy(config=config_of(*LAYERS, os="windows")), "cannot load windows image on linux"),
        (legacy([b"", TWO]), "layer '0/layer.tar' is missing"),
        ({"some": b"file"}, "manifest.json"),
    ],
)
def test_errors_include_the_reason(refuse, files, said):
    assert said in refuse(files)


def test_layer_mismatches_are_reported_with_docker_messages(refuse):
    said = refuse(legacy(config=config_of(ONE)))
    assert said == "invalid manifest, layers length mismatch: expected 2, got 1"
    said = refuse(legacy([TWO], config_of(ONE)))
    assert (
        said == f'invalid diffID for layer 0: expected "{sha256_of(ONE)}", got "{sha256_of(TWO)}"'
    )


@pytest.mark.parametrize("body", [b'{"a": 1}', ONE], ids=["document", "layer"])
def test_blobs_under_a_wrong_name_are_refused(refuse, body):
    assert "digest" in refuse({WRONG_NAME: body, "manifest.json": b"[]"}, kind=DataLoss)


def test_symlink_loops_terminate(refuse):
    assert "links" in refuse(legacy(Layers=["a", "b"]), link("a", "b"), link("b", "a"))


def test_save_and_load_round_trip(store, load, tmp_path):
    (loaded,) = load(legacy(PACKED, RepoTags=["app:1", "x/y:2"]))
    data = save(store, (loaded.image, loaded.references))
    assert data == save(store, (loaded.image, loaded.references))
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        (manifest,) = json.load(archive.extractfile("manifest.json"))
        assert manifest["RepoTags"] == ["app:1", "x/y:2"]
        assert [archive.extractfile(path).read() for path in manifest["Layers"]] == [ONE, TWO]
        assert archive.extractfile(manifest["Config"]).read() == CONFIG
        assert set(json.load(archive.extractfile("repositories"))) == {"app", "x/y"}
        assert len(json.load(archive.extractfile("index.json"))["manifests"]) == 2
        assert "oci-layout" in archive.getnames()
    other = open_storage(tmp_path / "other")
    (again,) = ImageLoader(**other.stores).load(io.BytesIO(data))
    other.database.close()
    assert (again.image.id, again.references) == (loaded.image.id, loaded.references)
    assert compute_chain_ids(again.image.spec.rootfs.diff_ids)[-1] == again.image.chain_id


def test_members_may_have_any_names(load):
    """As crane, ko, kaniko and Jib write them."""
    layers = {f"{sha256_of(PACKED[0])[7:]}.tar.gz": PACKED[0], "some layer": PACKED[1]}
    manifest = as_json([{"Config": sha256_of(CONFIG), "Layers": list(layers)}])
    (loaded,) = load(
        {sha256_of(CONFIG): CONFIG, **layers, "README": b"hi", "manifest.json": manifest}
    )
    assert loaded.image.id == sha256_of(CONFIG)
    assert [layer.digest for layer in loaded.image.layers] == [sha256_of(data) for data in PACKED]


@pytest.mark.parametrize("blank", [{"blank_0": b""}, {}])
def test_locally_stored_layers_may_be_empty_or_absent_in_the_archive(store, load, blank):
    """As Spring Boot and buildpacks write them; here the layer is a compressed one."""
    (base,) = load(legacy(PACKED[:1], config_of(ONE)))
    (loaded,) = load(blank | legacy([TWO], Layers=["blank_0", "0/layer.tar"]))
    assert loaded.image.layers[0] == base.image.layers[0]
    assert len(store.snapshots.list_lower_dirs(loaded.image.chain_id)) == 1


def v1(old_id, parent=None):
    made = {"container_config": {"Cmd": ["/bin/sh", "-c", f"make {old_id}"]}, "os": "linux"}
    config = {"id": old_id, "created": "2014-01-01T00:00:00Z", "config": {"Cmd": ["sh"]}, **made}
    return as_json(config | ({"parent": parent} if parent else {}))


def test_archives_from_before_docker_1_10(store, load):
    files = {"b/VERSION": b"1.0", "b/json": v1("b", "a"), "b/layer.tar": TWO}
    files |= {"a/VERSION": b"1.0", "a/json": v1("a"), "a/layer.tar": ONE}
    files |= {"c/json": v1("c", "b"), "c/layer.tar": b""}
    first, second, third = load(files | {"repositories": as_json({"app": {"1": "b", "2": "c"}})})
    assert names_of(second) == ["app:1"]
    image = store.images.resolve("app:2")
    assert image.spec.rootfs.diff_ids == tuple(map(sha256_of, (ONE, TWO, b"")))
    told = [entry.created_by for entry in image.spec.history]
    assert told == [f"/bin/sh -c make {name}" for name in "abc"]
    assert (image.id, image.parent, image.spec.config.Cmd) == (
        third.image.id,
        second.image.id,
        ["sh"],
    )
    assert store.images.get(second.image.id).parent == first.image.id
    assert (store.snapshots.get_upper_dir(second.image.chain_id) / "b").read_text() == "2"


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
def test_inconsistent_legacy_archives_are_refused(refuse, change):
    files = {"a/json": v1("a"), "a/layer.tar": ONE, "repositories": b'{"app": {"1": "a"}}'}
    assert refuse(files | change)


def test_parents_are_loaded_with_their_children(store, load):
    files = {"1": ONE, "2": TWO}
    manifest = []
    for steps in ("ab", "a", "xb"):  # a child, its base, a stranger
        history = [{"created_by": step} for step in steps]
        files[steps] = config_of(*LAYERS[: len(steps)], history=history)
        manifest.append({"Config": steps, "Layers": ["1", "2"][: len(steps)]})
    manifest = [entry | {"Parent": sha256_of(files["a"])} for entry in manifest]
    loaded = load(files | {"manifest.json": as_json(manifest)})
    images = [store.images.get(result.image.id) for result in loaded]
    assert [image.parent for image in images] == [images[1].id, None, None]
    with tarfile.open(
        fileobj=io.BytesIO(save(store, *((image, ()) for image in images)))
    ) as archive:
        saved = json.load(archive.extractfile("manifest.json"))
    assert [entry.get("Parent") for entry in saved] == [images[1].id, None, None]


def test_loading_does_not_change_the_last_tag_time(store, load):
    (loaded,) = load(legacy())
    assert loaded.image.tagged_ns == 0
    store.images.tag(parse_reference("mine:1"), loaded.image.id)
    before = store.images.get(loaded.image.id).tagged_ns
    (again,) = load(legacy())
    assert again.image.tagged_ns == before > 0


def test_images_of_old_archives_get_the_ids_that_docker_gives_them(load):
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
    (loaded,) = load(files)
    assert loaded.image.id == (
        "sha256:d08996e7394bed9730ec441bb6c7d0766721afcccb64371a15b5f6963909e701"
    )


@pytest.mark.parametrize(
    ("images", "depth", "said"),
    [(1, 100_000, "max depth exceeded"), (10_001, 1, "more than 10000 images or names")],
)
def test_an_archive_that_lists_too_much_is_refused(refuse, images, depth, said):
    config = as_json({"rootfs": {"diff_ids": [sha256_of(ONE)] * depth}})
    listed = as_json([{"Config": "c.json", "Layers": ["l.tar"] * depth}] * images)
    assert said in refuse(
        {"l.tar": ONE, "c.json": config, "manifest.json": listed}, kind=SampanError
    )


def test_the_names_of_members_take_bounded_memory(refuse, monkeypatch):
    monkeypatch.setattr("sampan.store.layout.load_members.MAX_TOTAL_DOCUMENT_BYTES", 100_000)
    assert "names in it are too long" in refuse({f"{number:04000}": b"" for number in range(30)})
