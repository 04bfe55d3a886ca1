"""Let tests be `async def`: a folder's conftest.py imports the hook, or has one of its own.

A fixture that needs the running loop returns an async context manager; the test gets its value.
"""

import asyncio
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from inspect import iscoroutinefunction, signature


def pytest_pyfunc_call(pyfuncitem):
    """Give each test an event loop of its own."""
    return call_coroutine_test(pyfuncitem, asyncio.run)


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
    await _let_connections_close()


async def _let_connections_close():
    """Give the loop the turns that a connection needs to see its peer's end, above all with TLS.

    A connection that stays open all the same is a leak, and its ResourceWarning fails a test.
    """
    transports = getattr(asyncio.get_running_loop(), "_transports", {})
    for _ in range(100):
        if all(transport._sock is None for transport in transports.values()):
            return
        await asyncio.sleep(0.01)
