import asyncio

import pytest

from integration.swarm.members import cluster
from integration.swarm.membership import lab
from sampan.swarm.store.encryption import generate_data_key
from support.coroutines import call_coroutine_test


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    return call_coroutine_test(pyfuncitem, asyncio.run)


@pytest.fixture
def nodes(tmp_path):
    return lab(tmp_path)


@pytest.fixture
def members(tmp_path):
    return cluster(tmp_path, generate_data_key())
