"""Check the services of a deploy or rollback, and bring them into their stored form. Pure."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial

from msgspec.structs import replace

from sampan.deploys.references import collect_reachable
from sampan.errors import InvalidArgument, SampanError
from sampan.swarm.control import image_ids
from sampan.swarm.control.node_features import check_managers_support
from sampan.swarm.control.references import (
    check_files_exist,
    check_published_ports,
    resolve_networks,
)
from sampan.swarm.control.spec_check import check_spec
from sampan.swarm.control.spec_normalization import normalize_spec
from sampan.swarm.model import Config, Network, Node, Object, Secret, Service
from sampan.swarm.orchestrator.policies import Condition, Mode, get_mode, list_networks
from sampan.swarm.orchestrator.tasks import is_on_node
from sampan.swarm.releases import specs
from sampan.swarm.releases.convergence import get_task_node_name, is_node_lost
from sampan.swarm.service_labels import check_labels, check_socket_bypasses
from sampan.swarm.store.tables import Tables
from sampan.swarm.volume_moves import get_node_name
from sampan.wire import codec
from sampan.wire.extensions.features import STACK_RELEASES
from sampan.wire.extensions.labels import ATOMIC, UPDATE_SETTING, read_labels
from sampan.wire.projects.stacks import StackDeployRequest, StackService
from sampan.wire.services import ServiceSpec, TaskRestart

MAX_SERVICES = 200
MAX_REQUEST_BYTES = 1 << 20  # each step rewrites the release


def check_size(request: StackDeployRequest) -> None:
    if not 0 < len(request.Services) <= MAX_SERVICES:
        raise InvalidArgument(f"an atomic stack needs between 1 and {MAX_SERVICES} services")
    if len(codec.encode(request)) > MAX_REQUEST_BYTES:
        raise InvalidArgument(
            "the services of an atomic stack are limited to 1 MiB of settings",
            hint="move large values to configs",
        )


class StackAdmission:
    """Collects all reasons to refuse one change in `refusals`."""

    def __init__(self, tables: Tables, stack: str) -> None:
        self._tables = tables
        self._stack = stack
        self.refusals: list[str] = []
        self._old_managers = list_old_managers(tables)
        if self._old_managers:
            self.refusals.append(
                "an atomic stack needs a current engine on every manager: "
                f"upgrade or demote {', '.join(self._old_managers)}"
            )

    def raise_refusals(self) -> None:
        if self.refusals:
            raise InvalidArgument("\n".join(self.refusals))

    def admit(
        self, requested: Sequence[StackService], images: Mapping[str, image_ids.ManagerImage | None]
    ) -> dict[str, StackService]:
        """Return the services in their stored form, by name, without those that have none.

        `images` has this manager's image for each image name.
        """
        services: dict[str, StackService] = {}
        for service in requested:
            with self._collecting(service.Name):
                image = images[image_ids.get_container(service.Spec).Image]
                if service.Name in services:
                    self.refusals.append(f"service {service.Name} is defined twice")
                services[service.Name] = self._complete(service, image)
                self._check_service(services[service.Name])
        dependencies = {
            name: {dependency.Service for dependency in service.DependsOn} & services.keys()
            for name, service in services.items()
        }
        for name, needed in dependencies.items():
            if name in collect_reachable(needed, dependencies.__getitem__):
                self.refusals.append(f"service {name}: depends_on forms a cycle")
        return services

    def check_conflicts(self, services: Mapping[str, StackService]) -> None:
        """Check names, ports and domains as if the stack consisted of these services."""
        others = [
            service
            for service in self._tables.all(Service)
            if specs.get_stack(service.spec) != self._stack
        ]
        for name, service in services.items():
            if any(other.spec.Name == service.Spec.Name for other in others):
                self.refusals.append(
                    f"service {service.Spec.Name} already exists outside this stack: "
                    "remove or rename it"
                )
            with self._collecting(name):
                check_published_ports(self._tables, service.Spec, others)
                others.append(Service(id="this stack", spec=service.Spec))
        self._check_moved_ports(services)

    def _check_moved_ports(self, services: Mapping[str, StackService]) -> None:
        """Refuse to pass a port between two services: neither update could be reverted alone."""
        owners = {
            port: name
            for name, current in specs.map_services(self._tables, self._stack).items()
            if name in services
            for port in specs.list_published(current.spec)
            - specs.list_published(services[name].Spec)
        }
        for name, service in services.items():
            for port in sorted(specs.list_published(service.Spec) & owners.keys()):
                self.refusals.append(
                    f"service {name}: port {port} can't move from {owners[port]} in one change: "
                    f"first deploy {owners[port]} without that port"
                )

    def check_references(self, services: Mapping[str, StackService]) -> None:
        """Check that the networks, secrets and configs of the services exist."""
        for name, service in services.items():
            with self._collecting(name):
                resolve_networks(self._tables, service.Spec)
            with self._collecting(name):
                check_files_exist(self._tables, service.Spec)

    def check_job_ended(self, name: str, job: Service) -> None:
        """Refuse to run a job again while an earlier run may still change data."""
        for task in filter(is_on_node, self._tables.list_service_tasks(job.id)):
            node = get_task_node_name(self._tables, task)
            advice = "wait until it ends"
            if is_node_lost(self._tables, task):
                advice = f"wait until that node returns, or run `sampan node rm --force {node}`"
            self.refusals.append(f"service {name} may still be running on {node}: {advice}")

    @contextmanager
    def _collecting(self, name: str) -> Iterator[None]:
        try:
            yield
        except SampanError as error:
            reason = error.message.rpartition(" desc = ")[2]  # without dockerd's gRPC prefix
            hint = f" ({error.hint})" if error.hint else ""
            self.refusals.append(f"service {name}: {reason}{hint}")

    def _complete(
        self, service: StackService, image: image_ids.ManagerImage | None
    ) -> StackService:
        """Return the service with its labels, image ID, references and credentials filled in."""
        tables = self._tables
        name = f"{self._stack}_{service.Name}"
        if service.Spec.Name not in {"", name}:
            raise InvalidArgument(f"its spec must have the name {name}")
        spec = specs.pause_on_failure(normalize_spec(service.Spec, name=name))
        labels = {**(spec.Labels or {}), image_ids.STACK_LABEL: self._stack, ATOMIC: "true"}
        spec = _resolve_existing(tables, replace(spec, Labels=labels))
        if service.IsMigration:
            never = TaskRestart(Condition=Condition.NONE.value)
            spec = replace(spec, TaskTemplate=replace(spec.TaskTemplate, RestartPolicy=never))
        current = tables.find_named(Service, name)
        if service.ImageId:
            spec = image_ids.with_image_id(spec, service.ImageId)
        elif current:
            spec = image_ids.update_image_id(current.spec, spec, image, (), refresh=True)
        else:
            spec = image_ids.set_initial_image_id(spec, image)
        credentials = service.RegistryAuth or (current.registry_auth if current else "")
        return replace(service, Spec=spec, ImageId="", RegistryAuth=credentials)

    def _check_service(self, service: StackService) -> None:
        spec = service.Spec
        current = self._tables.find_named(Service, spec.Name)
        previous = current.spec if current else None
        checks = [
            partial(check_spec, spec),
            partial(check_labels, spec),
            partial(check_socket_bypasses, spec, previous),
            partial(_check_mode, service, previous),
            partial(_check_no_snapshot, spec),
        ]
        if not self._old_managers:
            checks.append(partial(check_managers_support, self._tables, spec))
        for check in checks:
            with self._collecting(service.Name):
                check()


def list_old_managers(tables: Tables) -> list[str]:
    """Return the names of the managers that would not continue a change as the leader."""
    return sorted(
        get_node_name(node)
        for node in tables.all(Node)
        if node.manager and STACK_RELEASES not in node.description.features
    )


def _check_mode(service: StackService, previous: ServiceSpec | None) -> None:
    mode = get_mode(service.Spec)
    runs_once = specs.runs_once(service.Spec)
    if (runs_once and mode is Mode.GLOBAL_JOB) or (service.IsMigration and not runs_once):
        raise InvalidArgument("a job that runs during an atomic deploy must be a replicated-job")
    if previous and {mode, get_mode(previous)} == {Mode.REPLICATED, Mode.GLOBAL}:
        raise InvalidArgument(
            f"its mode can't change to {mode}: rename the service, and deploy with --prune"
        )


def _check_no_snapshot(spec: ServiceSpec) -> None:
    for labels in (spec.Labels, image_ids.get_container(spec).Labels):
        if read_labels(labels).get(f"{UPDATE_SETTING}snapshot") == "true":
            raise InvalidArgument(
                "stacks have no snapshots: remove `snapshot: true`, and use backups"
            )


def _resolve_existing(tables: Tables, spec: ServiceSpec) -> ServiceSpec:
    """Return the spec with the IDs of its networks, secrets and configs.

    In a preview, some don't exist yet. Their names stand in for their IDs.
    """

    def find_id(kind: type[Object], name: str) -> str:
        item = tables.find_named(kind, name)
        return item.id if item else name

    container = image_ids.get_container(spec)
    secrets = [
        replace(secret, SecretID=find_id(Secret, secret.SecretName))
        for secret in container.Secrets or ()
    ]
    configs = [
        replace(config, ConfigID=find_id(Config, config.ConfigName))
        for config in container.Configs or ()
    ]
    networks = [
        replace(network, Target=find_id(Network, network.Target)) for network in list_networks(spec)
    ]
    container = replace(container, Secrets=secrets or None, Configs=configs or None)
    task = replace(spec.TaskTemplate, ContainerSpec=container, Networks=networks or None)
    return replace(spec, TaskTemplate=task, Networks=None)
