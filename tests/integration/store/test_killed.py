"""A store whose process is killed, or whose disk is full, is as good as before the operation."""

import io
import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from sampan.errors import Internal
from sampan.oci.digest import compute_chain_ids, sha256_of
from sampan.store.layout.load import ImageLoader
from support.stores import open_storage
from support.tarballs import make_tar

# loads one archive after the other until it is killed
LOADER = """
import sys
from pathlib import Path
sys.path.insert(0, sys.argv[1])
from sampan.store.layout.load import ImageLoader
from support.stores import open_storage
loader = ImageLoader(**open_storage(Path(sys.argv[2])).stores)
print("ready", flush=True)
for path in sorted(Path(sys.argv[3]).iterdir()):
    with path.open("rb", buffering=0) as source:
        loader.load(source)
print("done", flush=True)
"""


def archive(number, layers=3, size=200_000):
    bodies = {
        f"{layer}/layer.tar": make_tar({f"d{layer}/f{n}": os.urandom(size // 5) for n in range(5)})
        for layer in range(layers)
    }
    config = json.dumps({"rootfs": {"diff_ids": list(map(sha256_of, bodies.values()))}}).encode()
    entry = {"Config": "config.json", "RepoTags": [f"app:{number}"], "Layers": list(bodies)}
    return make_tar(bodies | {"config.json": config, "manifest.json": json.dumps([entry]).encode()})


def check(store, root):
    """Everything that can be seen is whole, and nothing else is left."""
    for digest in store.content.list():
        assert sha256_of(store.content.read(digest)) == digest
    directories = {
        store.snapshots.get_upper_dir(snapshot.key).parent for snapshot in store.snapshots.walk()
    }
    assert set((root / "snapshots").iterdir()) == directories | {root / "snapshots/empty"}
    assert list((root / "content/ingest").iterdir()) == []
    for image in store.images.list():
        assert store.images.list_tags(image.id) or image.tagged_ns == 0
        for layer, name in enumerate(compute_chain_ids(image.spec.rootfs.diff_ids)):
            files = list((store.snapshots.get_upper_dir(name) / f"d{layer}").iterdir())
            assert {file.stat().st_size for file in files} == {40_000}
            assert len(files) == 5


@pytest.fixture(scope="module")
def archives(tmp_path_factory):
    folder = tmp_path_factory.mktemp("archives")
    for number in range(30):
        (folder / f"{number:03}.tar").write_bytes(archive(number))
    return folder


DELAYS_MS = [5, 20, 45, 80, 130, 200, 320]


@pytest.mark.parametrize("delay_ms", DELAYS_MS)
def test_a_kill_at_any_point_corrupts_nothing(tmp_path, archives, delay_ms):
    here = Path(__file__).parents[2]
    command = [sys.executable, "-c", LOADER, here, str(tmp_path), str(archives)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as loading:
        assert loading.stdout.readline() == b"ready\n"
        time.sleep(delay_ms / 1000)
        loading.send_signal(signal.SIGKILL)
        loading.wait()
    store = open_storage(tmp_path)
    try:
        check(store, tmp_path)
        with (archives / "000.tar").open("rb") as source:
            (loaded,) = ImageLoader(**store.stores).load(source)
        assert store.images.resolve("app:0").id == loaded.image.id
        check(store, tmp_path)
    finally:
        store.database.close()


@pytest.fixture
def small_disk(tmp_path):
    target = tmp_path / "disk"
    target.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=10m", "tmpfs", target], check=True)
    yield target
    subprocess.run(["umount", target], check=True)


def test_a_full_disk_leaves_no_partial_data_and_existing_data_still_works(small_disk):
    store = open_storage(small_disk)
    try:
        ImageLoader(**store.stores).load(io.BytesIO(archive(1)))
        with pytest.raises(Internal, match="no space left on device"):
            ImageLoader(**store.stores).load(io.BytesIO(archive(2, size=3_000_000)))
        (image,) = store.images.list()
        for digest in {*store.content.list()} - {
            image.id,
            *(layer.digest for layer in image.layers),
        }:
            store.content.remove(digest)  # what gc does
        check(store, small_disk)
        (loaded,) = ImageLoader(**store.stores).load(io.BytesIO(archive(3, layers=1)))
        assert store.images.resolve("app:3").id == loaded.image.id
    finally:
        store.database.close()
