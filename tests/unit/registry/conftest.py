from contextlib import AsyncExitStack
from functools import wraps

import pytest

from sampan.oci.reference import parse_reference
from sampan.registry.client import PULL_ACTIONS, Registries
from sampan.registry.keychain import ANONYMOUS
from sampan.registry.settings import RegistrySettings
from unit.registry.registry_double import RegistryDouble


@pytest.fixture(autouse=True)
def _no_pauses(monkeypatch):
    monkeypatch.setattr("sampan.registry.failures.INITIAL_BACKOFF_S", 0.0)


@pytest.fixture
def stack():
    """Closed at the end of an `async def` test, while its event loop still runs."""
    return AsyncExitStack()


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem):
    test = pyfuncitem.obj
    stack = pyfuncitem.funcargs.get("stack")

    @wraps(test)
    async def run_and_close(**arguments):
        async with stack:
            await test(**arguments)

    if stack is not None:
        pyfuncitem.obj = run_and_close
    return (yield)


@pytest.fixture
def start_double(stack):
    return lambda *args, **options: stack.enter_async_context(RegistryDouble(*args, **options))


@pytest.fixture
def make_registries(stack):
    def make(*args, **options):
        registries = Registries(*args, **options)
        stack.push_async_callback(registries.close)
        return registries

    return make


@pytest.fixture
def connect(start_double, make_registries):
    """`await connect(handler)` returns a repository at a scripted registry, and that registry.

    With `greeting`, the handler isn't asked for /v2/: that gets `greeting()`.
    """

    async def open_repository(
        handler, credentials=ANONYMOUS, actions=PULL_ACTIONS, greeting=None, **settings
    ):
        async def answer(request):
            return greeting() if greeting and request.path == "/v2/" else await handler(request)

        server = await start_double(answer)
        reference = parse_reference(f"{server.host}/a/b:tag")
        registries = make_registries(RegistrySettings(**settings))
        return await registries.open_repository(reference, credentials, actions=actions), server

    return open_repository
