"""Only a hub that has the secret can make the engine look for updates."""

import socket
from contextlib import closing
from unittest.mock import AsyncMock

import aiohttp

from sampan.engine.auto_updates.hook import UpdateHook
from sampan.lib.concurrency.workers import Workers
from sampan.store.metadata import Documents
from unit.hub.automation.local_git import sign

PUSH = b'{"repository": {"repo_name": "ann/shop"}}'


async def report(url, signature):
    headers = {"X-Hub-Signature-256": signature} if signature else {}
    async with aiohttp.request("POST", url, data=PUSH, headers=headers) as answer:
        return answer.status


async def test_a_report_needs_its_own_signature(database):
    on_push = AsyncMock(return_value=[])
    hook = UpdateHook(
        documents=Documents(database, "hook"),
        workers=Workers(),
        open_tcp=lambda _: socket.create_server(("127.0.0.1", 0)),
        on_push=on_push,
    )
    with closing(hook):
        settings = await hook.enable()
        for wrong in ("", "sha256=é", sign(PUSH, "guessed"), sign(b"{}", settings.secret)):
            assert await report(settings.url, wrong) == 403
        on_push.assert_not_called()
        assert await report(settings.url, sign(PUSH, settings.secret)) == 202
    on_push.assert_awaited_once_with("ann/shop")
