"""Carries a plan out: each action is a step, run as soon as those it comes after have ended.

A container is replaced so that nothing is lost on the way: the new one is created under an interim
name, the old one stopped and removed, the new one renamed. When stopping or removing the old one
fails, the new one is removed again. A replacement broken off by a crash is found by its labels: the
next plan keeps the newer container and renames it.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.batch import Pair, find_pairs, follow
from sampan.compose.apply.conditions import Waiting, is_waited_for
from sampan.compose.apply.containers import Containers
from sampan.compose.apply.create_inputs import Inherited, Surroundings
from sampan.compose.apply.hooks import Heard, run_hooks, stop
from sampan.compose.apply.injection import inject
from sampan.compose.apply.mounts import name_images_by_id
from sampan.compose.apply.parallel import UNLIMITED, Step, run_steps
from sampan.compose.apply.progress import Progress, Reporter, container_subject, report_step
from sampan.compose.apply.references import hash_of, resolved
from sampan.compose.apply.resources import network_body, volume_body
from sampan.compose.apply.translate import create_body, image_name
from sampan.compose.model.model import Project, Service
from sampan.compose.plan.actions import Action, Kind, Plan, Subject
from sampan.compose.plan.observe import Observed, ObservedContainer
from sampan.errors import SampanError
from sampan.lib.records import Record


class ApplyOptions(Record, frozen=True, kw_only=True):
    """`stop_timeout_s` None: each container's own; `renew_volumes`: anonymous ones start empty."""

    stop_timeout_s: int | None = None
    wait_timeout_s: float = 0
    renew_volumes: bool = False
    parallel: int = UNLIMITED


class Apply:
    """One run of one plan (images are taken care of before, see `convergence`)."""

    def __init__(
        self,
        api: EngineApi,
        project: Project,
        observed: Observed,
        progress: Progress,
        options: ApplyOptions,
    ) -> None:
        self._api = api
        self._project = project
        self._observed = observed
        self._progress = progress
        self._options = options
        self._waiting = Waiting(api, progress, options.wait_timeout_s)
        self._gone: set[str] = set()
        self._stopped: set[str] = set()
        self._replaced: frozenset[str] = frozenset()
        self._heard: Heard | None = None
        self.containers = Containers(observed)
        self.warnings: list[str] = []

    def progress_to(self, progress: Progress) -> None:
        """Reports go there from now on."""
        self._progress = progress
        self._waiting = Waiting(self._api, progress, self._options.wait_timeout_s)

    def hear(self, heard: Heard) -> None:
        """What hooks print goes there from now on."""
        self._heard = heard

    def run(self, plan: Plan) -> None:
        """Raises the first failure after what had begun has ended."""
        self._replaced = frozenset(
            action.container.id
            for action in plan.actions
            if action.container is not None and action.kind in {Kind.RECREATE, Kind.REMOVE}
        )
        actions = self._bring_up(plan) if self._options.parallel == UNLIMITED else plan.actions
        steps = [self._step(action) for action in actions]
        run_steps(self._with_waits(plan, steps), self._options.parallel)

    def _bring_up(self, plan: Plan) -> Sequence[Action]:
        """What is left to do of the plan once the engine has done at one request what it can."""
        pairs = find_pairs(self._project, plan)
        if not pairs:
            return plan.actions
        done = {action.id for pair in pairs for action in (pair.create, pair.start)}
        others = [action for action in plan.actions if action.id not in done]
        wanted: list[Json] = []
        asking = Step("requests", lambda: wanted.extend(self._wanted(pair) for pair in pairs))
        run_steps([*(self._step(action) for action in others), asking])
        news = self._api.bring_up(wanted)
        if news is None:
            return [action for action in plan.actions if action.id in done]
        self.warnings.extend(follow(news, pairs, self._progress, self.containers))
        return ()

    def _wanted(self, pair: Pair) -> Json:
        service = self._project.services[pair.create.key]
        return {
            "Name": pair.create.name,
            "Platform": service.platform,
            "After": sorted(pair.after),
            "Config": self._body(service, pair.create, None),
        }

    def _step(self, action: Action) -> Step:
        act = _ACTS[action.subject, action.kind]
        return Step(action.id, lambda: act(self, action), action.after)

    def _with_waits(self, plan: Plan, steps: list[Step]) -> list[Step]:
        """Return the steps with a wait for each service's dependencies before its starts."""
        starts = {action.id: action.key for action in plan.actions if action.kind is Kind.START}
        waits: dict[str, Step] = {}
        found = []
        for step in steps:
            service = self._project.services[starts[step.name]] if step.name in starts else None
            if service is not None and any(map(is_waited_for, service.depends_on.values())):
                name = f"wait for dependencies of {service.name}"
                wait = partial(self.wait_for_dependencies, service)
                waits.setdefault(name, Step(name, wait, step.after))
                step = Step(step.name, step.run, step.after | {name})
            found.append(step)
        return [*waits.values(), *found]

    def wait_for_dependencies(self, service: Service) -> None:
        wanted = {
            name: how
            for name, how in service.depends_on.items()
            if how.required or name in self._project.services
        }
        self._waiting.dependencies(service.name, wanted, self.containers.members())

    # Networks and volumes

    def create_network(self, action: Action) -> None:
        network = self._project.networks[action.key]
        with report_step(self._progress, f"Network {action.name}", "Creating", "Created"):
            self._api.create_network(network_body(self._project, action.key, network))

    def recreate_network(self, action: Action) -> None:
        """Containers leave it first, and come back as they were unless they are replaced, too."""
        found = self._observed.networks[action.name]
        there = [each for each in self._observed.containers if found.id in each.networks]
        for container in there:
            if container.running and container.id not in self._stopped:
                self._stop(container)
        attached = found.containers | {container.id for container in there}
        points = {identity: self._endpoint(identity, action.name) for identity in attached}
        for identity in attached:
            self._api.disconnect(found.id, identity)
        self._api.remove_network(found.id)
        Reporter(self._progress, f"Network {action.name}").done("Removed")
        self.create_network(action)
        for identity, point in points.items():
            if identity not in self._replaced:
                self._api.connect(action.name, identity, point)

    def _endpoint(self, container: str, network: str) -> Json:
        """What was asked for when the container was connected."""
        known = self._api.inspect_container(container)["NetworkSettings"]["Networks"]
        wanted = ("Aliases", "Links", "IPAMConfig", "DriverOpts", "GwPriority")
        return {name: value for name, value in known[network].items() if name in wanted and value}

    def create_volume(self, action: Action) -> None:
        volume = self._project.volumes[action.key]
        with report_step(self._progress, f"Volume {action.name}", "Creating", "Created"):
            self._api.create_volume(volume_body(self._project, action.key, volume))

    def recreate_volume(self, action: Action) -> None:
        """Its content goes, so do the project's containers that mount it."""
        for container in self._observed.containers:
            if action.name in container.volumes and container.id not in self._gone:
                self._remove(container)
        self._api.remove_volume(action.name)
        self.create_volume(action)

    # Containers

    def create_container(self, action: Action) -> None:
        with report_step(self._progress, container_subject(action.name), "Creating", "Created"):
            self._create(action, action.name)

    def recreate_container(self, action: Action) -> None:
        """Create the new container under an interim name, remove the old one, rename the new."""
        old = action.container
        assert old is not None
        if old.id in self._gone:
            self.create_container(action)
            return
        hooks = () if old.id in self._stopped else self._project.services[action.key].pre_stop
        with report_step(self._progress, container_subject(action.name), "Recreate", "Recreated"):
            new = self._create(action, f"{old.id[:12]}_{action.name}", replaced=old)
            try:
                stop(self._api, old, hooks, self._options.stop_timeout_s)
                self._api.remove_container(old.id)
            except SampanError:
                with suppress(SampanError):
                    self._api.remove_container(new, force=True)
                self.containers.drop(action.key, new)
                raise
            self.containers.drop(action.key, old.id)
            self._api.rename_container(new, action.name)
            self.containers.put(action.key, new, action.name)

    def _create(self, action: Action, name: str, replaced: ObservedContainer | None = None) -> str:
        service = self._project.services[action.key]
        body = self._body(service, action, replaced)
        answer = self._api.create_container(name, service.platform, body)
        self.warnings.extend(answer.get("Warnings") or ())
        self.containers.put(service.name, answer["Id"], name)
        return str(answer["Id"])

    def _body(self, service: Service, action: Action, replaced: ObservedContainer | None) -> Json:
        known = resolved(service, self.containers.ids())
        image = self._observed.images.get(image_name(self._project, service))
        image_volumes = image.volumes if image else frozenset()
        around = Surroundings(
            number=action.number,
            name=action.name,
            config_hash=hash_of(known),
            image=image.id if image else "",
            image_volumes=image_volumes,
            inherited=self._inherited(service, image_volumes, replaced),
            links=self.containers.names(),
            replaces=f"{service.name}-{action.number}" if replaced else "",
        )
        ids = {name: each.id for name, each in self._observed.images.items()}
        return create_body(self._project, name_images_by_id(known, ids), around)

    def _inherited(
        self,
        service: Service,
        image_volumes: frozenset[str],
        replaced: ObservedContainer | None,
    ) -> Sequence[Inherited]:
        anonymous = any(v.type == "volume" and not v.source for v in service.volumes)
        if replaced is None or self._options.renew_volumes or not (anonymous or image_volumes):
            return ()
        mounts = self._api.inspect_container(replaced.id).get("Mounts") or ()
        return [
            Inherited(
                target=mount["Destination"],
                type=mount["Type"],
                source=str(mount.get("Name") or mount.get("Source") or ""),
                read_only=not mount.get("RW", True),
            )
            for mount in mounts
            if mount["Type"] == "volume"
        ]

    def start_container(self, action: Action) -> None:
        """Copy secrets and configs into the container, start it and run its post_start hooks."""
        service = self._project.services[action.key]
        container = self.containers.find(action.key, action.name)
        with report_step(self._progress, container_subject(action.name), "Starting", "Started"):
            inject(self._api, self._project, service, container)
            self._api.start_container(container)
            run_hooks(self._api, service.name, container, service.post_start, self._heard)

    def stop_container(self, action: Action) -> None:
        assert action.container is not None
        self._stop(action.container)

    def _stop(self, container: ObservedContainer) -> None:
        service = self._project.services.get(container.service)
        hooks = service.pre_stop if service else ()
        with report_step(self._progress, container_subject(container.name), "Stopping", "Stopped"):
            stop(self._api, container, hooks, self._options.stop_timeout_s)
            self._stopped.add(container.id)

    def remove_container(self, action: Action) -> None:
        assert action.container is not None
        self._remove(action.container)

    def _remove(self, container: ObservedContainer) -> None:
        self._stop(container)
        with report_step(self._progress, container_subject(container.name), "Removing", "Removed"):
            self._api.remove_container(container.id, force=True)
        self._gone.add(container.id)
        self.containers.drop(container.service, container.id)

    def rename_container(self, action: Action) -> None:
        assert action.container is not None
        self._api.rename_container(action.container.id, action.name)
        self.containers.put(action.key, action.container.id, action.name)

    def keep_container(self, action: Action) -> None:
        if action.container is not None and action.container.running:
            Reporter(self._progress, container_subject(action.name)).done("Running")


_ACTS = {
    (Subject.NETWORK, Kind.CREATE): Apply.create_network,
    (Subject.NETWORK, Kind.RECREATE): Apply.recreate_network,
    (Subject.VOLUME, Kind.CREATE): Apply.create_volume,
    (Subject.VOLUME, Kind.RECREATE): Apply.recreate_volume,
    (Subject.CONTAINER, Kind.CREATE): Apply.create_container,
    (Subject.CONTAINER, Kind.RECREATE): Apply.recreate_container,
    (Subject.CONTAINER, Kind.START): Apply.start_container,
    (Subject.CONTAINER, Kind.STOP): Apply.stop_container,
    (Subject.CONTAINER, Kind.REMOVE): Apply.remove_container,
    (Subject.CONTAINER, Kind.RENAME): Apply.rename_container,
    (Subject.CONTAINER, Kind.KEEP): Apply.keep_container,
}
