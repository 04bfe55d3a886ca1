"""The interface through which the rest of the hub uses webhooks and automated builds.

    views, API --> Automation --+-- Dispatcher   (always)
    git servers --> /hooks/ID --'-- BuildRunner, Poller   (when an engine to build with is set)

The logic and SQL are in webhooks/ and builds/. This module connects them and wakes the background
tasks after a write. The methods that write take a Connection: they are parts of a caller's
transaction, followed by `wake`.
"""

import logging
from pathlib import Path

from aiohttp import web
from sqlalchemy import Connection

from sampan.errors import InvalidArgument, NotFound, SampanError, Unauthenticated
from sampan.hub.accounts.repository_access import VisibleRepository
from sampan.hub.accounts.users import Principal
from sampan.hub.automation.addresses import AddressGuard, parse_network
from sampan.hub.automation.builds import sources
from sampan.hub.automation.builds.checkout import Checkout
from sampan.hub.automation.builds.engine import BuildEngineClient
from sampan.hub.automation.builds.executor import AutomatedBuildExecutor, BuildTokens
from sampan.hub.automation.builds.logs import BuildLogs
from sampan.hub.automation.builds.polling import Poller, enqueue_matching
from sampan.hub.automation.builds.queue import Trigger
from sampan.hub.automation.builds.remotes import parse_remote
from sampan.hub.automation.builds.runner import BuildRunner
from sampan.hub.automation.builds.sources import GitBuildSource
from sampan.hub.automation.builds.triggers import InvalidTriggerSignature, PushedRef, parse_trigger
from sampan.hub.automation.encryption import load_cipher
from sampan.hub.automation.outgoing import WebhookSender
from sampan.hub.automation.rights import HolderLostAccess, choose_source_holder, require_holder
from sampan.hub.automation.webhooks.dispatch import WebhookDispatcher
from sampan.hub.config import HubConfig
from sampan.hub.db.engine import HubDatabase
from sampan.lib.concurrency.tasks import TaskGroup
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields

log = logging.getLogger(__name__)

MAX_TRIGGER_BYTES = 8 << 20


class Automation:
    """Owns webhooks and builds. Made in a worker thread; its methods run on the event loop."""

    def __init__(
        self, config: HubConfig, database: HubDatabase, workers: Workers, tokens: BuildTokens
    ) -> None:
        """Load the sealing key and create the builds directory. Blocks; raises InvalidArgument."""
        self.config = config
        self.database = database
        self.workers = workers
        self._tokens = tokens
        self._webhook_guard = AddressGuard(tuple(map(parse_network, config.webhook_allow)))
        self.cipher = load_cipher(config.root)
        directory = config.root / "builds"
        directory.mkdir(exist_ok=True, mode=0o700)
        self.logs = BuildLogs(directory, workers)
        self.dispatcher: WebhookDispatcher | None = None
        self.runner: BuildRunner | None = None
        self._checkout = Checkout(
            guard=AddressGuard(tuple(map(parse_network, config.git_allow))),
            directories=tuple(map(Path, config.git_folders)),
            known_hosts=directory / "known_hosts",
            workers=workers,
        )
        self._scratch = directory / "scratch"
        tls = Path(config.builder_tls) if config.builder_tls else None
        self._engine = (
            BuildEngineClient(config.builder, tls_directory=tls) if config.builder else None
        )

    @property
    def has_builder(self) -> bool:
        """Return whether an engine for automated builds is configured."""
        return self._engine is not None

    def start(self, tasks: TaskGroup) -> None:
        """Start sending webhooks and, if an engine is configured, running builds and polling.

        The tasks run until the task group is cancelled.
        """
        self.dispatcher = WebhookDispatcher(
            database=self.database,
            cipher=self.cipher,
            sender=WebhookSender(self._webhook_guard),
            base_url=self.config.url,
        )
        tasks.create_task(self.dispatcher.run())
        if self._engine is None:
            return
        executor = AutomatedBuildExecutor(
            registry=self.config.registry,
            registry_names=self.config.registry_names,
            scratch=self._scratch,
            timeout_s=self.config.build_limit_s,
            database=self.database,
            workers=self.workers,
            cipher=self.cipher,
            checkout=self._checkout,
            engine=self._engine,
            logs=self.logs,
            tokens=self._tokens,
        )
        self.runner = BuildRunner(
            self.database,
            self.workers,
            executor,
            self.logs,
            self._scratch,
            self.config.builds_at_once,
        )
        poller = Poller(self.database, self.cipher, self._checkout, self._scratch, self.runner.wake)
        tasks.create_task(self.runner.run())
        tasks.create_task(poller.run())

    def link(
        self, connection: Connection, visible: VisibleRepository, caller: Principal, url: str
    ) -> None:
        """Link the repository to a git source or change its URL, as `sources.link` does.

        Builds get the organisation's rights if the caller owns it, otherwise the caller's. Raises
        BadSourceUrl.
        """
        remote = parse_remote(url, self._checkout.directories)
        holder = choose_source_holder(visible, caller)
        sources.link(connection, visible.repository.id, remote, holder=holder, cipher=self.cipher)

    async def read_log(self, build_id: int, offset: int = 0, size: int = 8 << 20) -> bytes:
        """Return up to `size` bytes of the build's log from `offset`; empty if there is no log."""
        return await self.workers.run(self.logs.read, build_id, offset, size)

    def wake(self) -> None:
        """Make the dispatcher and the runner look for new work now."""
        if self.dispatcher is not None:
            self.dispatcher.wake()
        if self.runner is not None:
            self.runner.wake()

    def cancel_running(self, build_id: int) -> None:
        """Stop a build that runs in this process; do nothing if there is no runner."""
        if self.runner is not None:
            self.runner.cancel(build_id)

    def make_routes(self) -> list[web.RouteDef]:
        return [web.post("/hooks/{trigger}", self._handle_trigger)]

    async def _handle_trigger(self, request: web.Request) -> web.Response:
        """Handle a git server's push webhook; return `{"builds": IDs}`, with 202, or 200 if empty.

        An unknown trigger and a bad signature are logged and get the same 403. A bad payload gets
        400, and any other SampanError 503.
        """
        try:
            build_ids = await self._process_trigger(request)
        except (Unauthenticated, NotFound) as error:
            # Use the same response for both, so that trigger IDs cannot be enumerated.
            log.info(fields("trigger refused", reason=error.message, remote=request.remote))
            return web.json_response({"detail": InvalidTriggerSignature().message}, status=403)
        except InvalidArgument as error:
            return web.json_response({"detail": error.message}, status=400)
        except SampanError as error:
            return web.json_response({"detail": error.message}, status=503)
        return web.json_response({"builds": build_ids}, status=202 if build_ids else 200)

    async def _process_trigger(self, request: web.Request) -> list[int]:
        """Authenticate a git server's webhook, queue its builds, wake the runner; return the IDs.

        Raises SourceNotLinked for an unknown trigger, InvalidArgument for a bad body, and
        InvalidTriggerSignature, also if the holder has lost access.
        """
        source = await self.database.read(sources.find_by_trigger, request.match_info["trigger"])
        if source is None:
            raise sources.SourceNotLinked
        body = await _read_body(request)
        pushed = parse_trigger(request.headers, body, self.cipher.decrypt(source.trigger_secret))

        try:
            build_ids = await self.database.write(_enqueue_pushed, source, pushed)
        except HolderLostAccess as error:  # reveal nothing to a holder who lost access
            log.info(fields("trigger refused", reason=error.message, remote=request.remote))
            raise InvalidTriggerSignature from error
        self.wake()
        return build_ids


def _enqueue_pushed(
    connection: Connection, source: GitBuildSource, pushed: list[PushedRef]
) -> list[int]:
    """Record the pushed refs, queue matching builds and return their IDs.

    Raises HolderLostAccess.
    """
    require_holder(connection, source.linked_by, source.repository_id)
    build_ids: list[int] = []
    for push in pushed:
        sources.record_ref(connection, source.repository_id, push.ref.qualified_name, push.commit)
        build_ids += enqueue_matching(
            connection, source.repository_id, push.ref, push.commit, Trigger.PUSH
        )
    return build_ids


async def _read_body(request: web.Request) -> bytes:
    """Read the request body. Raises InvalidArgument if it exceeds MAX_TRIGGER_BYTES."""
    body = b""
    async for chunk in request.content.iter_chunked(65536):
        body += chunk
        if len(body) > MAX_TRIGGER_BYTES:
            raise InvalidArgument(f"a payload has at most {MAX_TRIGGER_BYTES} bytes")
    return body
