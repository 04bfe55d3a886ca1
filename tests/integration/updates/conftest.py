import pytest

from integration.updates.released_shop import Shop


@pytest.fixture
def shop(file_engine, tmp_path):
    shop = Shop(file_engine, tmp_path)
    yield shop
    file_engine.remove_containers()
    shop.await_idle()
