"""Run `async def` tests, and keep commands under test from changing the test's process."""

import logging
import os

import pytest

from support.coroutines import pytest_pyfunc_call  # noqa: F401 - a hook


@pytest.fixture(autouse=True)
def _kept_umask():
    before = os.umask(0o022)
    os.umask(before)
    yield
    os.umask(before)


@pytest.fixture(autouse=True)
def _kept_logging():
    """Remove the log handlers that a command adds: their stream is closed with its test."""
    before = list(logging.root.handlers)
    yield
    for handler in list(logging.root.handlers):
        if handler not in before:
            logging.root.removeHandler(handler)
