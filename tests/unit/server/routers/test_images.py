"""What only the faces of images decide."""

import pytest

from sampan.server.routers.disk_usage import DiskUsageRouter
from sampan.server.routers.images import ImagesRouter
from sampan.wire.images import ImageSummary
from sampan.wire.system import DiskUsage


@pytest.mark.parametrize("path", ["/images/", "/images/%20", "/v1.41/images/"])
async def test_a_blank_name_is_refused_before_anything_is_looked_for(serve, path):
    names = ("listing", "inspector", "tagger", "remover", "pruner", "searcher", "distribution")
    router = ImagesRouter(**dict.fromkeys(names))
    client = await serve(router.routes())
    answer = await client.ask(f"DELETE {path}")
    assert (answer.status, answer.json["message"]) == (
        400,
        "image name cannot be blank",
    )


class Usage:
    async def measure(self, kinds):
        image = ImageSummary(Id="x", Size=7, SharedSize=3, Containers=1)
        return DiskUsage(Images=[image] if "image" in kinds else None)


async def test_clients_before_docker_25_get_the_size_that_they_expect(serve):
    router = DiskUsageRouter(usage=Usage())
    client = await serve(router.routes())

    async def images(path):
        return (await client.ask(f"GET {path}")).json["Images"]

    assert (await images("/v1.41/system/df"))[0]["VirtualSize"] == 7
    assert "VirtualSize" not in (await images("/v1.44/system/df"))[0]
    assert await images("/v1.44/system/df?type=volume") is None
