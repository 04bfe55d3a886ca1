"""Steps that come from elsewhere: without them a build only takes longer."""

import asyncio

from sampan.builder.cache import BuildCache
from sampan.builder.cache_history import ImageHistory
from sampan.builder.cache_import import CacheWithImports
from sampan.builder.cache_keys import Step, cache_key
from sampan.builder.exporters import StepRecord
from sampan.lib.dataclass import replace
from sampan.lib.workers import Workers
from sampan.oci import image_config
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import ImageRunConfig, ImageSpec
from sampan.oci.platform import host_platform
from sampan.store.content import ContentStore
from sampan.store.images import ImageStore
from sampan.store.metadata import Database, Documents


def test_an_image_that_is_removed_during_a_build_is_no_hit(tmp_path):
    database = Database(tmp_path / "sampan.db")
    images = ImageStore(database, ContentStore(tmp_path / "content"))
    named = images.add(image_config.encode(ImageSpec()), (), size_bytes=0)
    cache = CacheWithImports(
        BuildCache(Documents(database, "buildcache"), images, Workers()),
        [ImageHistory(named.spec, named.layers, images.get, None)],
        images=images,
        unpacker=None,
        leases=None,
        workers=Workers(),
    )
    platform = host_platform()
    record = StepRecord(command=("x",), config=ImageRunConfig(), author="", platform=platform)
    key = replace(cache_key("exec", sha256_of(b"gone"), argv=["x"]), record=record)
    try:
        assert asyncio.run(cache.find(key, Step(text="RUN x", stage="0", index=1))) is None
    finally:
        database.close()
