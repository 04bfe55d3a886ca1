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
from sampan.engine.deploys.data import ChangeData
from sampan.engine.deploys.hooks import ChangeHooks
from sampan.engine.deploys.jobs import ChangeJobs
from sampan.engine.deploys.journal import ChangeJournal
from sampan.engine.deploys.reports import ReleaseReports
from sampan.engine.deploys.resources import ChangeResources
from sampan.engine.deploys.rollbacks.planner import RollbackPlanner
from sampan.engine.deploys.running import RunningChanges
from sampan.engine.deploys.scale_up import ScaleUp
from sampan.engine.deploys.service import DeployService
from sampan.engine.deploys.throttle import ReplacementThrottle
from sampan.engine.deploys.upgrade import upgrade_histories
from sampan.engine.findings import ProblemWatch
from sampan.engine.jobs.store import JobStore
from sampan.engine.networks import LocalNetworks
from sampan.engine.updates.data_rollback import DataRollback
from sampan.engine.updates.snapshot_choice import SnapshotChooser
from sampan.engine.volume_copies import VolumeCopier
from sampan.engine.volumes import Volumes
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
    actions = _make_actions(core, containers, journal, copier, archives)
    service = _make_service(core, containers, actions)
    await upgrade_histories(journal, core.storage.open_documents("update-unfinished"))
    await service.resume()
    containers.lifecycle.remover.prune_exclusions.append(service.is_changing)
    _watch_problems(core, containers, service)
    return service


def _make_service(core: Core, containers: ContainerWiring, actions: StepActions) -> DeployService:
    shared = core.shared
    replacer = containers.replacer
    journal = actions.journal
    histories = replacer.histories
    return DeployService(
        **shared,
        journal=journal,
        admission=ChangeAdmission(
            **shared,
            journal=journal,
            replacer=replacer,
            creator=replacer.creator,
            histories=histories,
            jobs=journal.jobs,
            watch=replacer.watch,
        ),
        actions=actions,
        rollbacks=RollbackPlanner(
            **shared,
            journal=journal,
            histories=histories,
            images=core.storage.images,
            jobs=journal.jobs,
            networking=containers.connections.service,
            volumes=replacer.data.store,
        ),
        reports=ReleaseReports(**shared, journal=journal, histories=histories),
        containers=actions.containers,
        data=actions.data,
        data_rollback=actions.data.rollback,
        histories=histories,
        running=RunningChanges(
            **shared,
            execs=containers.health.execs,
            histories=histories,
            replacer=replacer,
            stopper=containers.stopper,
        ),
    )


def _make_actions(
    core: Core,
    containers: ContainerWiring,
    journal: ChangeJournal,
    copier: VolumeCopier,
    archives: Archives,
) -> StepActions:
    shared = core.shared
    replacer = containers.replacer
    lifecycle = containers.lifecycle
    watch = replacer.watch
    hooks = ChangeHooks(execs=containers.health.execs)
    members = ChangeContainers(
        **shared,
        creator=lifecycle.creator,
        starter=lifecycle.starter,
        stopper=lifecycle.stopper,
        remover=lifecycle.remover,
        archives=archives,
        hooks=hooks,
    )
    conditions = ChangeConditions(
        **shared, excerpts=watch.excerpts, stopper=lifecycle.stopper, watch=watch
    )
    resources = _make_resources(core, containers, members, copier.volumes)
    return StepActions(
        **shared,
        containers=members,
        conditions=conditions,
        renamer=resources.renamer,
        journal=journal,
        throttle=ReplacementThrottle(core.containers),
        data=_make_data(core, containers, members, copier),
        excerpts=watch.excerpts,
        hooks=hooks,
        replacer=replacer,
        resources=resources,
        scale_up=ScaleUp(
            **shared,
            containers=members,
            conditions=conditions,
            cutover=replacer.cutover,
            hooks=hooks,
            watch=watch,
        ),
        stopper=lifecycle.stopper,
        watch=watch,
        jobs=journal.jobs,
    )


def _make_resources(
    core: Core, containers: ContainerWiring, members: ChangeContainers, volumes: Volumes
) -> ChangeResources:
    connections = containers.connections
    networks = LocalNetworks(
        service=connections.service,
        containers=core.containers,
        events=core.events,
        trash=core.trash,
    )
    return ChangeResources(
        **core.shared,
        containers=members,
        connections=connections,
        networking=connections.service,
        networks=networks,
        renamer=Renamer(**core.shared, networking=connections.networking),
        volumes=volumes,
    )


def _make_data(
    core: Core, containers: ContainerWiring, members: ChangeContainers, copier: VolumeCopier
) -> ChangeData:
    shared = core.shared
    replacer = containers.replacer
    lifecycle = containers.lifecycle
    chooser = SnapshotChooser(
        **shared, data=replacer.data, histories=replacer.histories, volumes=copier.volumes
    )
    rollback = DataRollback(
        **shared,
        data=replacer.data,
        copier=copier,
        chooser=chooser,
        histories=replacer.histories,
        starter=lifecycle.starter,
        stopper=lifecycle.stopper,
        watch=replacer.watch,
    )
    return ChangeData(
        **shared,
        containers=members,
        creator=lifecycle.creator,
        snapshots=replacer.data,
        rollback=rollback,
    )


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
        ProblemWatch("broken-off changes", manual, "is no longer unfinished"),
        ProblemWatch("releases", automatic, "was no longer partially installed"),
        ProblemWatch("running changes", service.list_outages, "no longer keeps a service down"),
    ]
    core.events.advice_sources.append(service.list_advice)


def make_deploy_routes(service: DeployService) -> list[EngineRoute]:
    updates = UpdateRouter(
        replacer=service.admission.replacer,
        rollback=service.data_rollback,
        check_idle=service.check_idle,
    )
    return [*updates.routes(), *DeployRouter(service=service).routes()]
