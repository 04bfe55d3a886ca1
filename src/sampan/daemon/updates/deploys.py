"""The wiring of deploys and rollbacks."""

from functools import partial

from sampan.daemon.containers import ContainerWiring
from sampan.daemon.core import Core
from sampan.daemon.jobs import JobAccess
from sampan.engine.containers.io.archive import Archives
from sampan.engine.containers.run.rename import Renamer
from sampan.engine.deploys.actions import StepActions
from sampan.engine.deploys.admission import ChangeAdmission
from sampan.engine.deploys.conditions import ChangeConditions
from sampan.engine.deploys.containers import ChangeContainers
from sampan.engine.deploys.jobs import ChangeJobs
from sampan.engine.deploys.journal import ChangeJournal
from sampan.engine.deploys.reports import ReleaseReports
from sampan.engine.deploys.rollback import RollbackPlanner
from sampan.engine.deploys.service import DeployService
from sampan.engine.deploys.throttle import ReplacementThrottle
from sampan.engine.deploys.upgrade import upgrade_histories
from sampan.engine.findings import ProblemWatch
from sampan.engine.jobs.store import JobStore
from sampan.engine.updates.data_rollback import DataRollback
from sampan.engine.volume_copies import VolumeCopier
from sampan.server.routers.projects.deploys import DeployRouter
from sampan.server.routers.projects.updates import UpdateRouter
from sampan.server.routes import EngineRoute


async def start_deploys(
    core: Core,
    containers: ContainerWiring,
    copier: VolumeCopier,
    archives: Archives,
    jobs: JobAccess,
) -> DeployService:
    """Create the deploy service, and resume the changes that an earlier daemon left running.

    Also loads and upgrades the histories, starts snapshot expiry, and registers problem watches.
    """
    shared = core.shared
    replacer = containers.replacer
    await replacer.histories.load()
    change_jobs = ChangeJobs(
        store=JobStore(core.storage.open_documents("jobs")),
        images=core.storage.images,
        workers=core.workers,
        put_job=jobs.put,
    )
    journal = ChangeJournal(
        **shared,
        documents=core.storage.open_documents("project-changes"),
        histories=replacer.histories,
        jobs=change_jobs,
    )
    actions = StepActions(
        **shared,
        containers=ChangeContainers(
            **shared, replacer=replacer, archives=archives, execs=containers.health.execs
        ),
        conditions=ChangeConditions(**shared, update_undo=replacer.undoer),
        renamer=Renamer(**shared, networking=replacer.cutover.networking),
        journal=journal,
        throttle=ReplacementThrottle(core.containers),
        data=DataRollback(**shared, replacer=replacer, data=replacer.watch.data, copier=copier),
        jobs=change_jobs,
    )
    service = DeployService(
        **shared,
        journal=journal,
        admission=ChangeAdmission(**shared, journal=journal, replacer=replacer),
        actions=actions,
        rollbacks=RollbackPlanner(**shared, journal=journal),
        reports=ReleaseReports(**shared, journal=journal),
    )
    await upgrade_histories(journal, core.storage.open_documents("update-unfinished"))
    await service.resume()
    containers.lifecycle.remover.prune_exclusions.append(service.is_changing)
    _watch_problems(core, containers, service)
    return service


def _watch_problems(core: Core, containers: ContainerWiring, service: DeployService) -> None:
    """Start snapshot expiry, and register the problem watches for deploys."""
    changed_data = containers.replacer.undoer.changed_data
    core.background.spawn(changed_data.run_expiry(), what="expiry of snapshots")
    manual = partial(service.list_problems, is_automatic=False)
    automatic = partial(service.list_problems, is_automatic=True)
    # Stored problems refer to these names.
    core.events.watches += [
        ProblemWatch(
            "changed data", changed_data.find_problems, "no longer needs its data reverted"
        ),
        ProblemWatch("broken-off changes", manual, "is no longer partially changed"),
        ProblemWatch("releases", automatic, "was no longer partially installed"),
    ]


def make_deploy_routes(service: DeployService) -> list[EngineRoute]:
    updates = UpdateRouter(
        replacer=service.admission.replacer,
        rollback=service.actions.data,
        check_idle=service.check_idle,
    )
    return [*updates.routes(), *DeployRouter(service=service).routes()]
