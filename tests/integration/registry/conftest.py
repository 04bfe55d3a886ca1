import pytest

from integration.registry.registry_parts import Server
from stores import ImageEngine


@pytest.fixture(params=[False], ids=["open"])
def registry(request, tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("registry"), locked=request.param)
    yield server
    server.close()


@pytest.fixture
async def make_engine(tmp_path):
    made = []

    def make(name="engine", **options):
        made.append(ImageEngine(tmp_path / name, **options))
        return made[-1]

    yield make
    for engine in made:
        await engine.close()
