import asyncio

import pytest

from simulation.coroutines import call_coroutine_test


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    return call_coroutine_test(pyfuncitem, asyncio.run)
