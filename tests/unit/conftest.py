"""Run `async def` tests, and keep commands under test from changing the test's process."""

import os

import pytest

from support.coroutines import pytest_pyfunc_call  # noqa: F401 - a hook


@pytest.fixture(autouse=True)
def _kept_umask():
    before = os.umask(0o022)
    os.umask(before)
    yield
    os.umask(before)
