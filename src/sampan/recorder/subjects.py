"""List the subjects with their containers: less detail than `ps`, and no labels."""

from contextlib import suppress

from sampan.engine.containers.kinds import JOB_RUN, TASK
from sampan.engine.containers.record import Container
from sampan.engine.domains.routes import list_routes
from sampan.engine.domains.targets import list_domains, list_shown_ports
from sampan.errors import Unavailable
from sampan.recorder.event_translator import read_image_version
from sampan.recorder.facts import find_subject
from sampan.recorder.recorder import Recorder
from sampan.wire.recorder.subjects import SubjectContainer, SubjectView

_SELECT_WITH_FACTS = """SELECT name, first, last FROM subjects WHERE EXISTS
    (SELECT 1 FROM records WHERE number = 0 AND subject = subjects.name)
    ORDER BY last DESC LIMIT ?"""
_MAX_REMOVED_SUBJECTS = 200


async def list_subjects(recorder: Recorder) -> list[SubjectView]:
    """Flush, and return the subjects that have containers or are among the latest with facts.

    Omits exited swarm tasks and job runs. Without the database, returns only subjects with
    containers.
    """
    await recorder.flush()
    containers = recorder.registry.list()
    subjects = dict[str, SubjectView]()
    with suppress(Unavailable):  # `status` reports the error
        query = recorder.journal.store.query
        limit = len(containers) + _MAX_REMOVED_SUBJECTS
        for name, first_s, last_s in await recorder.workers.run(query, _SELECT_WITH_FACTS, limit):
            subjects[name] = SubjectView(name, first_s, last_s, [])
    updated = {hidden.replacement_state.other for hidden in recorder.registry.list_hidden()}
    for container in containers:
        if container.state.running or container.kind not in {TASK, JOB_RUN}:
            name = find_subject(container)
            members = subjects.setdefault(name, SubjectView(name, 0, 0, [])).Containers
            members.append(_describe(container, is_updated=container.id in updated))
    return list(subjects.values())


def _describe(container: Container, *, is_updated: bool) -> SubjectContainer:
    """Return a container's summary; its state is "updating" if `is_updated`."""
    state = container.state
    return SubjectContainer(
        Id=container.id,
        Name=container.name,
        State="updating" if is_updated else state.status,
        Health=state.health.status if state.health and state.pid else "",
        Image=container.image_name,
        Version=read_image_version(container).version,
        Domains=list(list_domains(container)),
        Ports=[port.host_port for port in list_shown_ports(container)],
        Sites=[route.name + route.path for route in list_routes(container)],
        ExitCode=state.exit_code,
        IsStopped=state.manually_stopped,
    )
