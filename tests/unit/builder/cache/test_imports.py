"""Steps that come from elsewhere: without them a build only takes longer."""

from sampan.builder.cache.history import ImageHistory
from sampan.builder.cache.imports import CacheWithImports
from sampan.builder.cache.keys import StepPlace, make_cache_key
from sampan.builder.exporters import StepRecord
from sampan.lib.dataclass import replace
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import ImageRunConfig, ImageSpec
from sampan.oci.platform import host_platform


async def test_an_image_that_is_removed_during_a_build_is_no_hit(store, images, cache):
    history = ImageHistory(ImageSpec(), (), images.get, None)
    imports = CacheWithImports(**store.stores, cache=cache, imports=[history])
    platform = host_platform()
    record = StepRecord(command=("x",), config=ImageRunConfig(), author="", platform=platform)
    key = replace(make_cache_key("exec", sha256_of(b"gone"), argv=["x"]), record=record)
    assert await imports.find(key, StepPlace()) is None
