"""Start the dashboard: listen, check the engine, and print the URL."""

import ipaddress
import logging
import socket
import sys
from collections.abc import Sequence

from aiohttp import web

from sampan.client.api import Client
from sampan.dashboard.site import DashboardSite
from sampan.errors import Unavailable


def serve(client: Client, host: str, port: int, engine_options: Sequence[str]) -> None:
    """Print the URL with its access key, and serve until SIGINT or SIGTERM.

    Warns on stderr if the address is not loopback or the engine is unreachable. Raises Unavailable
    if the address can't be bound, or Unsupported if the engine is too old.
    """
    try:
        family, _, _, _, address = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)[0]
        listener = socket.create_server(address, family=family)
    except (OSError, UnicodeError) as error:
        hint = "specify another address with --listen"
        raise Unavailable(f"can't listen on {host}:{port}: {error}", hint=hint) from error
    bound_address = ipaddress.ip_address(listener.getsockname()[0])
    port = listener.getsockname()[1]
    host = socket.gethostname() if bound_address.is_unspecified else host
    if not bound_address.is_loopback:
        sys.stderr.write(
            "WARNING: the key and logs are sent over the network unencrypted; prefer ssh -L\n"
        )
    site = DashboardSite(client, host, engine_options)

    async def make_app() -> web.Application:
        try:
            await site.engine.read("/sampan/subjects", list)
            site.disk.start_if_due()
        except Unavailable as error:
            sys.stderr.write(
                f"WARNING: {error.message}\nThe dashboard is waiting for the engine.\n"
            )
        return site.make_app()

    def announce(_text: str) -> None:
        sys.stdout.write(f"http://{f'[{host}]' if ':' in host else host}:{port}/?key={site.key}\n")
        sys.stdout.flush()

    logging.getLogger("aiohttp.server").disabled = True  # it quotes bad requests, with their key
    web.run_app(make_app(), sock=listener, print=announce, access_log=None, shutdown_timeout=0.1)
