"""Start the dashboard: look at the engine, listen, and print the address."""

import asyncio
import ipaddress
import logging
import os
import signal
import socket
import sys
from collections.abc import Sequence

from aiohttp import web

from sampan.client.api import Client
from sampan.dashboard.engine import EngineReader
from sampan.dashboard.site import DashboardSite
from sampan.errors import Unavailable


def serve(client: Client, host: str, port: int, engine_options: Sequence[str]) -> None:
    """Serve until SIGINT or SIGTERM. Raises if the address is taken or the engine too old."""
    try:
        family, _, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        listener = socket.create_server(address, family=family)
    except (OSError, UnicodeError) as error:
        why = os.strerror(number) if (number := getattr(error, "errno", 0)) > 0 else "unknown host"
        hint = "name another address with --listen"
        raise Unavailable(f"can't listen on {host}:{port}: {why}", hint=hint) from error
    with listener:
        asyncio.run(_serve(EngineReader(client), listener, host, engine_options))


async def _serve(
    engine: EngineReader, listener: socket.socket, host: str, engine_options: Sequence[str]
) -> None:
    bound, port = listener.getsockname()[:2]
    address = ipaddress.ip_address(bound)
    host = socket.gethostname() if address.is_unspecified else host
    site = DashboardSite(engine, host, engine_options)
    try:
        await engine.read_subjects()
        site.disk.begin_if_due()
    except Unavailable as error:
        sys.stderr.write(f"WARNING: {error.message}\nThe pages wait for the engine.\n")
    if not address.is_loopback:
        sys.stderr.write("WARNING: key and logs cross the network unencrypted; prefer ssh -L\n")
    silent = logging.getLogger(f"{__name__}.requests")  # aiohttp quotes bad requests, with the key
    silent.disabled = True
    runner = web.AppRunner(site.make_app(), access_log=None, logger=silent, shutdown_timeout=0.1)
    await runner.setup()
    await web.SockSite(runner, listener).start()
    ended = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, ended.set)
    sys.stdout.write(f"http://{f'[{host}]' if ':' in host else host}:{port}/?key={site.key}\n")
    sys.stdout.flush()
    await ended.wait()
    await runner.cleanup()
