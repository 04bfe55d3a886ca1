"""`sampan daemon`: the process around the engine.

Startup order: load the configuration, lock the roots, bind the sockets, write the PID file, build
and restore the engine, accept clients, notify systemd. Shutdown is the reverse.

    SIGTERM, SIGINT   stop: requests get a few seconds to finish. Containers keep running
                      under their monitors, and the next start takes them over.
    SIGHUP            reload daemon.json and apply the live settings.
    SIGUSR1           write the stacks of all threads to stderr.
"""

import asyncio
import faulthandler
import gc
import logging
import os
import resource
import signal
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec import Struct

from sampan.daemon import tls
from sampan.daemon.background import LogRotation, detach
from sampan.daemon.claims import Pidfile, RootLock, check_data_root, restrict_roots
from sampan.daemon.configuration import flags
from sampan.daemon.configuration.config import DaemonConfig
from sampan.daemon.configuration.loader import load_config
from sampan.daemon.instance import Instance, derive_instance
from sampan.daemon.listeners import PLAIN_PORT, TLS_PORT, Listeners, open_listeners
from sampan.daemon.pinned_modules import PinnedModules
from sampan.errors import Internal, SampanError, Unsupported
from sampan.lib import log as logs
from sampan.lib.concurrency.tasks import background_tasks, handle_signal
from sampan.lib.log import fields
from sampan.lib.systemd import notify
from sampan.lib.tls import import_aiohttp_without_cas
from sampan.linux.heap import use_single_arena
from sampan.linux.privileges import check_nesting, read_privileges
from sampan.runtime.sealed_programs import SELINUX_ENFORCE_FILE

if TYPE_CHECKING:
    from sampan.daemon.wiring import Daemon
    from sampan.server.app import ApiServer

log = logging.getLogger("sampan.daemon")

EXIT_USAGE = 125  # dockerd's status for a bad command line
EXIT_FAILURE = 1
LOOKUP_THREADS = 256  # one unresponsive DNS server could exhaust asyncio's default pool
NEEDS_ROOT_MESSAGE = "sampan daemon needs root privileges, or --rootless"
NEEDS_NON_ROOT_MESSAGE = "sampan daemon --rootless is for non-root users, not for root"
SETUP_HINT = "run `sampan setup` to see what is missing on this machine"


def entry(arguments: list[str] | None = None) -> int:
    """Run the daemon until a signal stops it, and return the exit status.

    `--help` and `--validate` only print, and `--detach` returns once the background process is
    ready. Needs a 64-bit system, and either root or `--rootless` as another user. A bad command
    line yields 125; other failures are printed or logged, and yield 1.
    """
    args = sys.argv[1:] if arguments is None else arguments
    try:
        config = load_config(args)
    except flags.HelpRequested:
        sys.stdout.write(flags.format_usage(DaemonConfig()))
        return 0
    except flags.BadDaemonUsage as error:
        sys.stderr.write(f"{error.message}\n")
        return EXIT_USAGE
    except SampanError as error:
        return _report_config_error(error)
    if config.validate:
        return _validate(config)
    if config.rootless == (os.geteuid() == 0):
        sys.stderr.write(f"{NEEDS_NON_ROOT_MESSAGE if config.rootless else NEEDS_ROOT_MESSAGE}\n")
        return EXIT_FAILURE
    if sys.maxsize < 2**32:  # images and seccomp would follow the kernel, which may have 64 bits
        sys.stderr.write("sampan daemon runs on 64-bit systems only: x86-64 or arm64\n")
        return EXIT_FAILURE
    if config.detach and (status := detach(config.data_root)) is not None:
        return status
    _configure_log(config)
    try:
        _run(config, args)
    except SampanError as error:
        default_hint = SETUP_HINT if isinstance(error, Internal | Unsupported) else ""
        hint = error.hint or default_hint
        log.error(fields("start failed", reason=error.message, **({"hint": hint} if hint else {})))
    except OSError as error:
        log.error(fields("start failed", reason=error, hint=SETUP_HINT), exc_info=config.debug)
    else:
        return 0
    return EXIT_FAILURE


def _report_config_error(error: SampanError) -> int:
    """Print the error and its hint to stderr, and return exit status 1."""
    sys.stderr.write(f"{error.message}\n")
    if error.hint:
        sys.stderr.write(f"Hint: {error.hint}\n")
    return EXIT_FAILURE


def _validate(config: DaemonConfig) -> int:
    """Check the configuration against the host, without taking locks; return the exit status.

    Checks SELinux, TLS, the runtimes and userns-remap. Prints "configuration OK" or the error.
    """
    from sampan.daemon.subsystems import find_runtimes  # imports most of the engine
    from sampan.runtime import subids

    try:
        _check_selinux(config)
        tls.check_exposure(config)
        tls.make_server_context(config)
        find_runtimes(config)
        subids.check_remap(config.userns_remap)
    except SampanError as error:
        return _report_config_error(error)
    sys.stdout.write("configuration OK\n")
    return 0


def _run(config: DaemonConfig, args: list[str]) -> None:
    """Claim the roots, sockets and PID file, and serve until a signal stops the daemon.

    First checks SELinux and TLS, and sets the process's umask, file limit, OOM score and proxies.
    """
    instance = derive_instance(config)
    _check_selinux(config)
    tls.check_exposure(config)
    context = tls.make_server_context(config)
    tcp_port = TLS_PORT if context else PLAIN_PORT
    os.umask(0o022)
    use_single_arena()
    _raise_file_limit()
    if config.oom_score_adjust:
        Path("/proc/self/oom_score_adj").write_text(str(config.oom_score_adjust))
    _set_proxies(config)
    with ExitStack() as cleanup:
        check_data_root(instance)
        for path in (instance.lock, instance.exec_lock):
            cleanup.callback(RootLock(path).release)
        restrict_roots(instance, is_rootless=config.rootless)
        _set_up_privileges(config, instance)
        listeners = open_listeners(config.hosts, config.group, tcp_port=tcp_port)
        cleanup.callback(listeners.close)
        tls.check_exposure(config, listeners.tcp_addresses)
        pidfile = Pidfile(config.pidfile)
        cleanup.callback(pidfile.release)
        faulthandler.register(signal.SIGUSR1, all_threads=True)
        certificates = tls.Certificates(context) if context else None
        asyncio.run(_serve(config, instance, _ApiSockets(listeners, certificates), args))


def _set_up_privileges(config: DaemonConfig, instance: Instance) -> None:
    """Enter a rootless engine's namespaces; refuse a user namespace where no container can run.

    A rootless engine also gets XDG_RUNTIME_DIR set. This comes before the engine's modules are
    loaded, some of which read the privileges.
    """
    if config.rootless:
        from sampan.lib.xdg import find_runtime_directory
        from sampan.runtime import rootless

        os.environ["XDG_RUNTIME_DIR"] = find_runtime_directory(os.environ)  # for reloads, as uid 0
        rootless.enter_namespaces(instance.engine_netns)
    elif read_privileges().ids:
        check_nesting(instance.exec_root)


def _check_selinux(config: DaemonConfig) -> None:
    """Raise Unsupported for `selinux-enabled` on a host with SELinux: no labels are set."""
    if config.selinux_enabled and SELINUX_ENFORCE_FILE.exists():
        raise Unsupported("selinux-enabled can't be true: SELinux labels aren't set")


def _configure_log(config: DaemonConfig) -> None:
    """Set the log level and format, and add log rotation when detached."""
    logs.configure("debug" if config.debug else config.log_level, config.log_format)
    if config.detach:
        logging.root.addHandler(LogRotation(config.data_root))


def _raise_file_limit() -> None:
    """Raise the limit of open files to the hard limit: 1024 is too few for many containers."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def _set_proxies(config: DaemonConfig) -> None:
    """Export the configured proxies as lowercase and uppercase environment variables."""
    for name in ("http_proxy", "https_proxy", "no_proxy"):
        if value := getattr(config, name):
            os.environ[name] = os.environ[name.upper()] = value


class _ApiSockets(Struct, frozen=True):
    """The API's listening sockets; `tls` is for the TCP ones."""

    listeners: Listeners
    tls: tls.Certificates | None

    async def listen(self, server: "ApiServer") -> None:
        """Have the server accept connections on each socket, with TLS on TCP if set."""
        for listener in self.listeners.sockets:
            certificates = None if listener.family == socket.AF_UNIX else self.tls
            await server.listen(listener, certificates.get_context if certificates else None)
            address = listener.getsockname()
            log.info(fields("API listening", address=address, tls=certificates is not None))


async def _serve(
    config: DaemonConfig, instance: Instance, api: _ApiSockets, args: list[str]
) -> None:
    """Run the daemon until SIGTERM or SIGINT; SIGHUP reloads with the flags `args`.

    Notifies systemd when it is ready and when it stops. Garbage collection is off during startup.
    """
    # Startup objects are long-lived; scanning them takes seconds with a thousand containers.
    gc.disable()
    modules = PinnedModules()
    import_aiohttp_without_cas()
    from sampan.daemon.wiring import Daemon  # imported once the locks are held

    stop = asyncio.Event()
    loop = asyncio.get_running_loop()
    loop.set_default_executor(ThreadPoolExecutor(LOOKUP_THREADS, "lookup"))
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        handle_signal(signal_number, partial(_request_stop, stop, signal_number))
    async with Daemon(config, instance) as daemon:
        handle_signal(signal.SIGHUP, partial(_reload, daemon, args, api.tls))
        await api.listen(daemon.server)
        await daemon.finish_startup()
        await asyncio.to_thread(modules.pin)
        gc.collect()
        gc.freeze()
        gc.enable()
        async with background_tasks() as tasks:
            tasks.create_task(_report_ready(daemon, instance))
            await stop.wait()
        notify("STOPPING=1")
        loop.remove_signal_handler(signal.SIGHUP)
    log.info("daemon stopped")


async def _report_ready(daemon: "Daemon", instance: Instance) -> None:
    """Wait until the daemon has finished starting, then notify systemd and log that it is ready."""
    await daemon.wait_for_swarm()
    notify("READY=1")
    log.info(fields("daemon ready", data_root=instance.data_root, bridge=instance.bridge))


def _request_stop(stop: asyncio.Event, signal_number: int) -> None:
    """Log the signal with this number and set the `stop` event."""
    log.info(fields("stopping", signal=signal.Signals(signal_number).name))
    stop.set()


def _reload(daemon: "Daemon", args: list[str], certificates: tls.Certificates | None) -> None:
    """Reload the certificates, then the configuration and logging. Log any SampanError."""
    try:
        config = load_config(args)
        if certificates is not None:
            certificates.reload(config)
        daemon.reload(config)
    except SampanError as error:
        log.error(fields("reload refused", reason=error.message))
        return
    _configure_log(config)
