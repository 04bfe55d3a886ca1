"""What the engine borrows and what the client lends, against each other over a socket pair."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from sampan.client.buildkit.session import SessionResources, SessionServices
from sampan.engine.builds.buildkit.session.attachables import SessionAgents, SessionSecrets
from sampan.engine.builds.buildkit.session.uploads import SessionUploads
from unit.rpc.test_connection import connected


@asynccontextmanager
async def lent(**offer):
    """Yield the function by which the engine's side gets the client's services."""
    methods = SessionServices(SessionResources(**offer)).make_handlers()
    async with connected(methods) as (calling, _):

        async def caller():
            return SimpleNamespace(call=calling.call, supports=methods.__contains__)

        yield caller


@pytest.mark.parametrize(("offered", "value"), [({"a": lambda: b"value"}, b"value"), ({}, None)])
async def test_secrets_by_id(offered, value):
    async with lent(secrets=offered) as caller:
        secrets = SessionSecrets(caller)
        assert (await secrets.get("a"), await secrets.get("b")) == (value, None)


async def test_an_ssh_agent_is_forwarded_through_both_sockets(tmp_path):
    """step -> engine's socket -> session -> client -> agent's socket, and back."""

    async def answer(reader, writer):
        writer.write(b"answer to " + await reader.read(100))
        writer.close()

    async with lent(agents={"mine": str(tmp_path / "agent")}) as caller:
        agent = await asyncio.start_unix_server(answer, tmp_path / "agent")
        agents = SessionAgents(caller, tmp_path)
        path = await agents.open("mine")
        reader, writer = await asyncio.open_unix_connection(path)
        writer.write(b"sign this")
        said = await reader.read()
        writer.close()
        other = await agents.open("mine")
        missing = await agents.open("theirs")
        await agents.aclose()
        agent.close()
        with pytest.raises(OSError):
            await asyncio.open_unix_connection(path)
    assert (said, other != path, missing) == (b"answer to sign this", True, None)


async def test_an_upload(tmp_path):
    async def make_folder():
        return tmp_path

    async with lent(uploads={"abc": lambda: [b"x" * 3_000_000, b"end"]}) as caller:
        path = await SessionUploads(caller, make_folder).fetch("http://buildkit-session/abc")
    assert path.read_bytes() == b"x" * 3_000_000 + b"end"
