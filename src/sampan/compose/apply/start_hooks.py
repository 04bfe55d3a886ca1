"""Run a service's `pre_start` hooks, each in a container with the mounts of the first replica.

The container of a hook that failed is retained for inspection, until the next attempt or `down`.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress

from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.conditions import DependencyFailed, append_last_lines
from sampan.compose.apply.containers import ProjectContainers
from sampan.compose.apply.hooks import HookOutputHandler
from sampan.compose.apply.injection import inject_files
from sampan.compose.apply.logs import copy_logs, make_logs_query
from sampan.compose.apply.mounts import is_uploaded
from sampan.compose.apply.progress import Progress, format_container_subject, report_step
from sampan.compose.apply.references import resolve_references
from sampan.compose.apply.translate import CreateInputs, choose_platform, make_create_body
from sampan.compose.load.environment import resolve_environment, resolve_labels
from sampan.compose.load.start_hooks import list_hook_containers
from sampan.compose.model import labels
from sampan.compose.model.model import ComposeService, Project
from sampan.compose.plan.observe import list_containers
from sampan.errors import SampanError
from sampan.lib.records import LightRecord, replace
from sampan.wire.extensions.labels import HOOK_HAS_LABELS


def list_start_hooks(
    project: Project, service: ComposeService
) -> Iterator[tuple[str, ComposeService]]:
    """Yield the container name and the definition of each `pre_start` hook.

    A hook gets the service's newly uploaded files, because the replica may still have the old ones.
    """
    uploaded = [volume for volume in service.volumes if is_uploaded(project, volume)]
    for index, hook in enumerate(list_hook_containers(service)):
        name = project.separator.join((project.name, service.name, "pre_start", str(index)))
        used_targets = {volume.target for volume in hook.volumes}
        added = [volume for volume in uploaded if volume.target not in used_targets]
        yield name, replace(hook, volumes=(*hook.volumes, *added))


def make_hook_body(
    project: Project,
    name: str,
    hook: ComposeService,
    replica: str,
    names: Mapping[str, Sequence[str]],
) -> Json:
    """Return the create request of a hook's container.

    `names` are each service's containers. It mounts the volumes of `replica`, and has no health
    check or service aliases. Besides the hook's own labels, it has only the project, service,
    version and hook labels.
    """
    hook = resolve_labels(hook, discard=True)
    hook = resolve_environment(hook, project.environment, lambda _warning: None)
    hook = resolve_references(hook, names)
    hook = replace(hook, volumes_from=(replica, *hook.volumes_from))
    body = make_create_body(project, hook, CreateInputs(name=name, links=names, aliases=False))
    body["Labels"] = {
        **hook.labels,
        **{key: body["Labels"][key] for key in (labels.PROJECT, labels.SERVICE, labels.VERSION)},
        labels.HOOK: "pre_start",
        HOOK_HAS_LABELS: "true",
    }
    body["Healthcheck"] = {"Test": ["NONE"]}
    return body


class PreStartHookRunner(LightRecord, frozen=True):
    """The runner of a project's hooks; `on_output` gets their output."""

    api: EngineApi
    project: Project
    containers: ProjectContainers
    progress: Progress
    on_output: HookOutputHandler | None

    def run(self, service: ComposeService, *, uses_update: bool) -> None:
        """Run the hooks in order, removing each successful container with its volumes.

        Does nothing if the service has no container, or has a live one and `uses_update` is false.
        Raises DependencyFailed, with the last log lines, for a nonzero exit status.
        """
        containers = list_containers(self.api, self.project.name)
        replicas = [container for container in containers if container.service == service.name]
        if not replicas or (any(replica.is_alive for replica in replicas) and not uses_update):
            return
        for index, (name, hook) in enumerate(list_start_hooks(self.project, service)):
            with report_step(self.progress, format_container_subject(name), "Running", "Exited"):
                container = self._create(name, hook, replicas[0].id)
                if status := self._run_to_exit(container, replicas[0].id):
                    text = f"{service.name} pre_start[{index}] hook exited with status {status}"
                    raise DependencyFailed(append_last_lines(text, self.api, container))
                self.api.remove_container(container, volumes=True)

    def _create(self, name: str, hook: ComposeService, replica: str) -> str:
        """Create a hook's container with its secrets and configs, and return its id.

        First removes the container of an earlier attempt.
        """
        for old in self.api.list_containers([f"{labels.PROJECT}={self.project.name}", labels.HOOK]):
            if f"/{name}" in old["Names"]:
                self.api.remove_container(old["Id"], force=True)
        body = make_hook_body(self.project, name, hook, replica, self.containers.map_names())
        platform = choose_platform(self.project, hook)
        container = str(self.api.create_container(name, platform, body)["Id"])
        inject_files(self.api, self.project, hook, container)
        return container

    def _run_to_exit(self, container: str, replica: str) -> int:
        """Start a hook's container, wait for it, and return its exit status.

        Passes its log lines to `on_output` under the id `replica`, ignoring log errors. Lists the
        container in `containers.hooks` while it runs.
        """
        self.containers.hooks.add(container)
        self.api.start_container(container)
        if on_output := self.on_output:
            with suppress(SampanError):  # some log drivers store no logs
                query = make_logs_query(follow=True)
                copy_logs(self.api, container, query, lambda line: on_output(replica, line))
        status = self.api.wait_container(container)
        self.containers.hooks.discard(container)
        return status
