from contextlib import closing

import pytest

from integration.registry.registry_parts import Server
from support.stores import ImageEngine


@pytest.fixture
def registry(request, tmp_path_factory):
    locked = getattr(request, "param", False)
    with closing(Server(tmp_path_factory.mktemp("registry"), locked=locked)) as server:
        yield server


@pytest.fixture
async def make_engine(tmp_path):
    made = []

    def make(name="engine", **options):
        made.append(ImageEngine(tmp_path / name, **options))
        return made[-1]

    yield make
    for engine in made:
        await engine.close()
