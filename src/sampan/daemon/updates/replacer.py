"""The wiring of rolling and stop-first updates."""

from sampan.daemon.core import Core
from sampan.engine.containers.create.create import Creator
from sampan.engine.containers.io.logs import ContainerLogs
from sampan.engine.containers.run.remove import Remover
from sampan.engine.definitions.containers import ContainerDefinitions
from sampan.engine.readiness.excerpts import FailureExcerpts
from sampan.engine.updates.changed_data import ChangedData
from sampan.engine.updates.cutover import ContainerCutover
from sampan.engine.updates.data import UpdateData
from sampan.engine.updates.gate import UpdateGate
from sampan.engine.updates.history.histories import DOCUMENT_KIND, ProjectHistories
from sampan.engine.updates.readiness import ReadinessWatch
from sampan.engine.updates.replacer import Replacer
from sampan.engine.updates.retirement import Retirement
from sampan.engine.updates.revert import DataReverter
from sampan.engine.updates.running_requests import RunningRequests
from sampan.engine.updates.undo import UpdateUndo
from sampan.volumes.store import VolumeStore


def make_histories(
    core: Core, volumes: VolumeStore, definitions: ContainerDefinitions
) -> ProjectHistories:
    return ProjectHistories(
        **core.shared,
        documents=core.storage.open_documents(DOCUMENT_KIND),
        data=UpdateData(**core.shared, store=volumes),
        definitions=definitions,
    )


def make_replacer(
    core: Core,
    histories: ProjectHistories,
    *,
    creator: Creator,
    remover: Remover,
    logs: ContainerLogs,
    gate: UpdateGate,
) -> Replacer:
    shared = core.shared
    data = histories.data
    stopper = remover.stopper
    starter = stopper.starter
    excerpts = FailureExcerpts(**shared, logs=logs)
    changed_data = ChangedData(**shared, histories=histories)
    watch = ReadinessWatch(
        **shared,
        probes=starter.probes,
        data=data,
        features=creator.features,
        excerpts=excerpts,
        stopper=stopper,
    )
    undoer = UpdateUndo(
        **shared,
        stopper=stopper,
        remover=remover,
        excerpts=excerpts,
        watch=watch,
        data_reverter=DataReverter(**shared, data=data),
        changed_data=changed_data,
        histories=histories,
        gate=gate,
    )
    retirement = Retirement(
        **shared,
        stopper=stopper,
        remover=remover,
        bundles=starter.bundles,
        histories=histories,
        changed_data=changed_data,
    )
    return Replacer(
        **shared,
        creator=creator,
        starter=starter,
        stopper=stopper,
        undoer=undoer,
        retirement=retirement,
        remover=remover,
        data=data,
        histories=histories,
        watch=watch,
        cutover=ContainerCutover(**shared, networking=creator.networking),
        gate=gate,
        requests=RunningRequests(**shared, gate=gate),
    )
