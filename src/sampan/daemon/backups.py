"""The wiring of backups and restores."""

from sampan.daemon.containers import ContainerWiring
from sampan.daemon.core import Core
from sampan.engine.backups.restore_store import RestoreStore
from sampan.engine.backups.results import BackupResults
from sampan.engine.backups.service import BackupService
from sampan.engine.jobs.store import JobStore


def make_backups(core: Core, containers: ContainerWiring, results: BackupResults) -> BackupService:
    """Create the backup service, and protect restored containers that await their start."""
    restores = RestoreStore(results, JobStore(core.storage.open_documents("jobs")))
    containers.lifecycle.remover.prune_exclusions.append(restores.is_awaiting_start)
    return BackupService(results, restores, core.instance.exec_root / "backup.sock")
