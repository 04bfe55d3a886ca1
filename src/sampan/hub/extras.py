"""All of a hub with accounts that isn't the registry: pages, HTTP API, webhooks, builds, scans.

Half of the hub's modules are for these. wiring.py loads this one once the registry answers, in a
worker thread: a client that pushes or pulls doesn't wait for them.
"""

from collections.abc import Awaitable, Callable
from functools import partial

from aiohttp import web

from sampan.hub.access_setup import Guard
from sampan.hub.automation.service import Automation
from sampan.hub.automation_setup import make_automation, make_copies
from sampan.hub.config import HubConfig
from sampan.hub.contents.scanner import Watch
from sampan.hub.copying.runner import Runner
from sampan.hub.frontends import Faces
from sampan.hub.repositories.figures import RECOUNT_EVERY_S
from sampan.hub.resources import Ground
from sampan.lib.concurrency.tasks import TaskGroup, repeat
from sampan.lib.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class HubExtras:
    """The parts of a hub besides the registry. Its methods belong to the event loop."""

    faces: Faces
    automation: Automation
    watch: Watch
    copies: Runner
    guard: Guard

    def add_to(self, router: web.UrlDispatcher) -> None:
        router.add_routes(self.automation.routes())
        self.faces.add_to(router)

    def start(self, tasks: TaskGroup) -> None:
        """Start the background work that every hub does for itself."""
        tasks.create_task(self.watch.read_reports())
        self.guard.log_ins.start(tasks)
        services = self.faces.services
        recount = partial(services.database.read, services.census.recount)
        tasks.create_task(repeat(recount, every_s=RECOUNT_EVERY_S, complaint="storage not counted"))

    def start_jobs(self, tasks: TaskGroup) -> None:
        """Start the background work that one of several hubs does for all."""
        tasks.create_task(self.watch.scan())
        tasks.create_task(self.copies.run())
        self.guard.log_ins.start_jobs(tasks)
        self.automation.start(tasks)


def make_rest(
    config: HubConfig, ground: Ground, guard: Guard, collect: Callable[[], Awaitable[str]]
) -> HubExtras:
    """Blocks. Raises InvalidArgument for settings that can't be used."""
    database, storage = ground.database, ground.storage
    watch = Watch(database, storage, known_faults=config.known_faults, root=config.root)
    automation = make_automation(config, database, ground.workers, guard.signer)
    faces = Faces(config, ground, guard, automation, collect_garbage=collect, faults=watch.faults)
    return HubExtras(faces, automation, watch, make_copies(config, database, guard.signer), guard)
