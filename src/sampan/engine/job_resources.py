"""List the volumes and networks that jobs need for their next runs, so that prunes retain them.

Between two runs a job may have no container, so only its stored request shows what it uses.
"""

from sampan.engine.backups.sources import list_job_mounts
from sampan.engine.definitions.model import JobDefinition
from sampan.engine.jobs.store import JobStore


def list_job_volumes(store: JobStore) -> set[str]:
    """Return the names of the volumes that jobs mount. Blocks."""
    return {mount.Name for job in _list_jobs(store) for mount in list_job_mounts(job)}


def list_job_networks(store: JobStore) -> set[str]:
    """Return the names or ids of the networks that jobs join. Blocks."""
    networks = set()
    for job in _list_jobs(store):
        networks.add(job.request.HostConfig.NetworkMode)
        networks.update(job.request.NetworkingConfig.EndpointsConfig or ())
    return networks


def _list_jobs(store: JobStore) -> list[JobDefinition]:
    """Return the name and spec of each stored job that has a spec. Blocks."""
    jobs = [record.job for record in store.load()]
    return [JobDefinition(Name=job.name, Spec=job.spec) for job in jobs if job.spec]
