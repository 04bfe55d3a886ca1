"""What the builds of a cache space of their own get of the engine they share."""

import asyncio
import json

import pytest
from msgspec.structs import fields

from sampan.engine.builds.builds import Builds
from sampan.engine.builds.request import parse_build_query
from sampan.errors import InvalidArgument
from sampan.lib.concurrency.workers import Workers
from support.tarballs import member, packed


def make_builds(kind=Builds, **parts):
    return kind(**dict.fromkeys(field.name for field in fields(Builds)) | parts)


def test_builds_with_a_cache_namespace_verify_access_to_base_images():
    builds = make_builds()
    assert builds.make_builder(None, namespace="alice").base_images.verify_layers
    assert not builds.make_builder(None).base_images.verify_layers


class Enough(InvalidArgument):
    """Nothing is built here."""


class Asked(Builds):
    def make_builder(self, credentials, **given):
        raise Enough(f"{given['namespace']}: {given['imports']}")


class Caches:
    async def import_caches(self, wanted, credentials, note):
        return [option.require("ref") for option in wanted]


@pytest.mark.parametrize(("space", "told"), [("", ": ['mine']"), ("alice", "alice: []")])
def test_cache_metadata_of_images_is_ignored_in_a_cache_namespace(tmp_path, space, told):
    """An image's config may hold anything, also names of layers that aren't its own."""

    async def body():
        yield packed(member("Dockerfile", b"FROM scratch\nENV a=b\n"))

    async def main():
        builds = make_builds(Asked, caches=Caches(), workers=Workers(), scratch=tmp_path)
        arguments = json.dumps({"BUILDKIT_CACHE_MOUNT_NS": space})
        query = {"buildargs": [arguments], "cachefrom": ['["mine"]']}
        [message async for message in builds.build(parse_build_query(query, {}), body())]

    with pytest.raises(Enough) as caught:
        asyncio.run(main())
    assert caught.value.message == told
