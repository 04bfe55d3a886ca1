"""The `sampan hub` server process.

Startup order: read the configuration, lock the root, bind the socket, migrate the database, create
the registry, accept clients, load the remaining components, notify systemd. On SIGTERM or SIGINT,
running requests get a few seconds to finish. An interrupted upload can be resumed after the next
start.
"""

import asyncio
import fcntl
import gc
import logging
import os
import resource
import signal
import socket
import ssl
import sys
from asyncio import sslproto
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from aiohttp import web

from sampan.errors import Conflict, InvalidArgument, SampanError
from sampan.hub.config import BadHubUsage, HubConfig, load
from sampan.hub.stalls import watch_stalls
from sampan.lib import log as logs
from sampan.lib.concurrency.tasks import background_tasks, handle_signal
from sampan.lib.log import fields
from sampan.lib.systemd import notify

log = logging.getLogger("sampan.hub")

EXIT_USAGE = 125
EXIT_FAILURE = 1
SHUTDOWN_TIMEOUT_S = 5.0
BACKLOG = 512
READ_BUFFER_BYTES = 128 << 10  # a connection buffers twice as much per upload write
TLS_BUFFER_BYTES = 64 << 10
KEEP_ALIVE_S = 300.0  # between two requests; less than the limit for stalled clients
RESOLVER_THREADS = 160  # a name lookup that hangs mustn't delay other webhooks and sources


def entry(argv: list[str]) -> int:
    """Run the hub until a signal stops it, and return the exit status.

    Bad usage is printed and returns 125; another SampanError or OSError is logged and returns 1.
    """
    try:
        config = load(argv)
        logs.configure(config.log_level)
        return _run(config)
    except BadHubUsage as error:
        sys.stderr.write(f"{error.message}\n")
        return EXIT_USAGE
    except SampanError as error:
        extra = {"hint": error.hint} if error.hint else {}
        log.error(fields("start failed", reason=error.message, **extra))
    except OSError as error:
        log.error(fields("start failed", reason=error))
    return EXIT_FAILURE


def _run(config: HubConfig) -> int:
    """Create and lock the hub's root, bind its address and serve until stopped; return 0.

    Also sets the umask to 077 and raises the open-file limit to its hard limit.
    """
    os.umask(0o077)
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))  # two for each transfer
    context = _make_tls_context(config)
    config.root.mkdir(parents=True, exist_ok=True, mode=0o700)
    with _lock_root(config.root), _bind(config) as listener:
        asyncio.run(_serve(config, listener, context))
    return 0


@contextmanager
def _lock_root(root: Path) -> Iterator[None]:
    """Lock the root against a second hub; the other commands need no lock. Raises Conflict."""
    descriptor = os.open(root / "hub.lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise Conflict(f"another hub is running with the root {root}") from None
    else:
        yield
    finally:
        os.close(descriptor)


def _bind(config: HubConfig) -> socket.socket:
    """Return the listening socket. Raises InvalidArgument if the address cannot be bound."""
    host, port = config.address
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family, backlog=BACKLOG)
    except OSError as error:
        # `strerror` is longer here: Python adds the address to it
        reason = os.strerror(error.errno) if error.errno else error
        raise InvalidArgument(f"can't listen on {config.listen}: {reason}") from error


def _make_tls_context(config: HubConfig) -> ssl.SSLContext | None:
    """Return the server's TLS context, or None without a certificate. Raises InvalidArgument.

    Also reduces asyncio's TLS buffer size for the whole process.
    """
    if not config.tls_cert:
        return None
    # asyncio gives each connection two buffers of this size, by default of 256 KiB
    sslproto.SSLProtocol.max_size = TLS_BUFFER_BYTES
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    try:
        context.load_cert_chain(config.tls_cert, config.tls_key)
    except (OSError, ssl.SSLError) as error:
        raise InvalidArgument(
            f"can't use {config.tls_cert} and {config.tls_key}: {error}"
        ) from error
    return context


async def _serve(config: HubConfig, listener: socket.socket, tls: ssl.SSLContext | None) -> None:
    """Serve until SIGTERM or SIGINT, notifying systemd of readiness and shutdown.

    The registry accepts clients before the other components are loaded. Also disconnects stalled
    clients, enlarges the loop's default executor, and pauses Python's garbage collector during
    startup.
    """
    gc.disable()  # objects created during startup are long-lived
    from sampan.hub.wiring import Hub  # imported once the root and the address are ours

    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        handle_signal(number, stop.set)
    loop.set_default_executor(ThreadPoolExecutor(RESOLVER_THREADS))
    async with Hub(config) as hub:
        runner = web.AppRunner(
            hub.application,
            access_log=None,
            auto_decompress=False,  # a compressed blob is kept as it is
            handle_signals=False,
            keepalive_timeout=KEEP_ALIVE_S,
            read_bufsize=READ_BUFFER_BYTES,
            shutdown_timeout=SHUTDOWN_TIMEOUT_S,
        )
        await runner.setup()
        try:
            await web.SockSite(runner, listener, ssl_context=tls, backlog=BACKLOG).start()
            await hub.load_extras()
            gc.collect()
            gc.freeze()
            gc.enable()
            notify("READY=1")
            host, port = listener.getsockname()[:2]
            address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
            log.info(fields("hub ready", root=config.root, listen=address, tls=tls is not None))
            server = runner.server
            assert server is not None
            async with background_tasks() as tasks:
                tasks.create_task(watch_stalls(server))
                await stop.wait()
            notify("STOPPING=1")
        finally:
            await runner.cleanup()
    log.info("hub stopped")
