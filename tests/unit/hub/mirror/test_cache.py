"""The cache of mirrored images, and the order of eviction."""

import os

from sampan.hub.mirror.cache import CachedReference, MirrorCacheStore
from unit.hub.running import digest_of


def keep(shelf, name, payload, used_s):
    digest = digest_of(payload)
    shelf.keep(name, CachedReference(digest, "text/plain", 0.0), payload)
    os.utime(shelf.blobs.local_path(digest), (used_s, used_s))
    return digest


def test_the_least_recently_used_entry_is_evicted_first(tmp_path):
    shelf = MirrorCacheStore(tmp_path, 100)
    old = keep(shelf, "a", b"a" * 40, 1)
    keep(shelf, "b", b"b" * 40, 2)
    assert shelf.find_size(old) == 40, "now it was used"
    keep(shelf, "c", b"c" * 40, 3)
    assert shelf.find("a") is not None
    assert shelf.find("b") is None
    assert len(list((tmp_path / "names").glob("*/*"))) == 2


def test_cached_copies_are_evicted_to_free_space_for_pushes(tmp_path, monkeypatch):
    shelf = MirrorCacheStore(tmp_path, 0)
    keep(shelf, "a", b"a", 1)
    shelf.evict_if_needed()
    assert shelf.find("a") is not None
    monkeypatch.setattr("sampan.hub.mirror.cache.has_space", lambda _folder, more: not more)
    shelf.evict_if_needed()
    assert shelf.find("a") is None


def test_existing_entries_are_found_after_a_restart(tmp_path):
    keep(MirrorCacheStore(tmp_path, 100), "a", b"a" * 80, 1)
    (tmp_path / "staging" / "left").write_bytes(b"half")
    shelf = MirrorCacheStore(tmp_path, 100)
    assert not list(shelf.staging.iterdir())
    keep(shelf, "b", b"b" * 80, 2)
    assert shelf.find("a") is None


def test_a_corrupt_copy_counts_as_missing(tmp_path):
    shelf = MirrorCacheStore(tmp_path, 0)
    shelf.blobs.local_path(keep(shelf, "a", b"good", 1)).write_bytes(b"evil")
    assert shelf.find("a") is None
