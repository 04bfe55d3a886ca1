"""Steps that are found by the history of an image, whoever built it."""

import pytest
from msgspec.structs import replace

from sampan.builder.cache.history import ImageHistory, find_next_entry
from sampan.builder.cache.imports import CacheWithImports
from sampan.builder.cache.keys import StepLocation, make_cache_key
from sampan.builder.exporters import StepRecord
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import History, ImageRunConfig, ImageSpec, RootFS
from sampan.oci.platform import host_platform

SHELL = "/bin/sh -c"
TIME = "2026-01-02T03:04:05.123Z"
BUILDKIT = [  # what it writes, and what the classic builder writes for the same
    ("ENV A=b", f"{SHELL} #(nop)  ENV A=b"),
    ("EXPOSE map[53/udp:{} 80/tcp:{}]", f"{SHELL} #(nop)  EXPOSE 80 53/udp"),
    (f"RUN |1 N=1 {SHELL} make # buildkit", f"|1 N=1 {SHELL} make"),
]


def spec(entries, comment=""):
    history = [
        History(created=TIME, created_by=text, comment=comment, empty_layer="make" not in text)
        for text in entries
    ]
    made = [sha256_of(text.created_by.encode()) for text in history if not text.empty_layer]
    return ImageSpec(history=tuple(history), rootfs=RootFS(diff_ids=tuple(made)))


def record(text):
    return StepRecord(command=(text,), config=ImageRunConfig(), author="", platform=host_platform())


@pytest.mark.parametrize("count", range(len(BUILDKIT)))
def test_buildkit_history_entries_are_equivalent(count):
    image = spec([said for said, _ in BUILDKIT], "buildkit.dockerfile.v0")
    below = spec([classic for _, classic in BUILDKIT[:count]])
    assert find_next_entry(image, below, record(BUILDKIT[count][1])) == image.history[count]


@pytest.mark.parametrize(
    ("said", "step"),
    [
        ("COPY f / # buildkit", f"{SHELL} #(nop) COPY file:{'a' * 64} in / "),
        ("EXPOSE map[80/tcp:{}]", f"{SHELL} #(nop)  EXPOSE 81"),
        ("ENV A=b", "ENV A=b"),  # a program of that name
        (f"RUN {SHELL} make # buildkit", f"{SHELL} make all"),
    ],
)
def test_different_steps_are_a_cache_miss(said, step):
    image = spec([said], "buildkit.dockerfile.v0")
    assert find_next_entry(image, ImageSpec(), record(step)) is None


def test_a_copy_matches_by_files_and_destination_and_not_by_source_names():
    hashed = f"dir:{'a' * 64}"
    copy = f"{SHELL} #(nop) COPY --chown=1"
    for said in (f"{copy} {hashed} in /x/ ", f"{copy} other /x/ # {hashed}"):
        image = spec([said])
        assert find_next_entry(image, ImageSpec(), record(f"{copy} --from=a /b /x/ # {hashed}"))
        assert not find_next_entry(image, ImageSpec(), record(f"{copy} b /y/ # {hashed}"))
        assert not find_next_entry(image, ImageSpec(), record(f"{copy} b /x/ # dir:{'b' * 64}"))


async def test_an_image_removed_during_a_build_is_a_cache_miss(store, images, cache):
    history = ImageHistory(ImageSpec(), (), images.get, None)
    imports = CacheWithImports(**store.stores, cache=cache, imports=[history])
    key = replace(make_cache_key("exec", sha256_of(b"gone"), argv=["x"]), record=record("x"))
    assert await imports.find(key, StepLocation()) is None
