"""Runs tests that are coroutines, for the `pytest_pyfunc_call` hook of a folder.

A fixture that needs the running loop returns an async context manager; the test gets its value.
"""

from contextlib import AbstractAsyncContextManager, AsyncExitStack
from inspect import iscoroutinefunction, signature


def call_coroutine_test(item, run):
    """Run the test with `run` and return True; return None if it is no coroutine."""
    if not iscoroutinefunction(item.obj):
        return None
    run(_call(item.obj, {name: item.funcargs[name] for name in signature(item.obj).parameters}))
    return True


async def _call(test, arguments):
    async with AsyncExitStack() as stack:
        for name, value in arguments.items():
            if isinstance(value, AbstractAsyncContextManager):
                arguments[name] = await stack.enter_async_context(value)
        await test(**arguments)
