"""Reject new containers that can bypass their restricted socket, and exempt existing ones.

    is_socket_checked    the container had no bypass when it was created, and may never get one
    otherwise            an earlier version created it, or it is exempt: its bypasses are open
    problems

An exemption passes to a container's successor, but only for the kinds of bypasses that the
container had. Restored containers keep theirs. Tasks and runs of jobs do too: their service or job
was checked.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.create.explicit_settings import SHORT_ID
from sampan.engine.containers.create.host_binds import DOCKER_SOCKETS
from sampan.engine.containers.create.mounts import MountPlan, plan_mounts
from sampan.engine.containers.kinds import JOB_RUN, PROJECT_LABEL, RESTORE_TEST, SERVICE_LABEL, TASK
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import Container, MountPoint
from sampan.engine.findings import ProblemFinding
from sampan.engine.sockets import bypasses
from sampan.engine.sockets.bypasses import BypassCheckInput, SocketBypass, SocketBypassRejected
from sampan.engine.sockets.reachability import select_sockets
from sampan.lib.ids import shorten_id
from sampan.wire.containers import (
    ContainerConfig,
    CreateRequest,
    HostSettings,
    parse_container_mode,
)
from sampan.wire.extensions.labels import (
    COMPOSE_PREFIX,
    MISPLACED,
    SOCKET,
    find_misplaced_access_label,
    list_misspelled_socket_keys,
    read_labels,
)
from sampan.wire.recorder.commands import join_command

_CONFIG_FILES_LABEL = f"{COMPOSE_PREFIX}project.config_files"
_COMPOSE_READ_TIMEOUT_S = 3.0  # the files may be on an unresponsive disk

# Given Compose files and a service, returns the key under which the label is misplaced, or "".
ReadMisplaced = Callable[[Sequence[str], str], str]


class SocketExemptions(ContainerOperation, kw_only=True):
    full_sockets: tuple[Path, ...]
    read_misplaced: ReadMisplaced
    # The bypasses of unchecked containers, by short id. They are retained after a removal, since an
    # updater removes a container before it creates the copy.
    _bypasses: dict[str, list[SocketBypass]] = field(default_factory=dict)
    _bypasses_by_hostname: dict[str, list[SocketBypass]] = field(default_factory=dict)

    async def admit(
        self, container: Container, plans: Sequence[MountPlan], *, is_restored: bool
    ) -> tuple[Container, list[str]]:
        """Return a new container's record, and a warning for each exempt bypass, which it records.

        Marks a container without bypasses as checked, unless reading its Compose files timed out.
        Raises SocketBypassRejected for a bypass that is not exempt.
        """
        bypasses = await self._find_container_bypasses(container, plans)
        try:
            bypasses += await self._find_compose_bypasses(container, plans)
        except TimeoutError:
            if not bypasses:
                return container, []  # it remains unchecked, so `scan_unchecked` retries
        if not bypasses:
            return replace(container, is_socket_checked=True), []
        if not (is_restored or container.kind in {TASK, JOB_RUN}):
            await self.scan_unchecked()
            exempt_kinds = {bypass.kind for bypass in self._list_inherited_bypasses(container)}
            for bypass in bypasses:
                if bypass.kind not in exempt_kinds:
                    raise SocketBypassRejected(bypass)
        self._record_bypasses(container, bypasses)
        return container, [f"{bypass.text}: {bypass.fix}" for bypass in bypasses]

    async def check_template(self, request: CreateRequest) -> None:
        """Raise SocketBypassRejected if the containers of this request would have a bypass."""
        host = request.HostConfig
        plans = plan_mounts(request, host, self._list_mounts)
        if bypasses := await self._find_bypasses(request.Labels or {}, request.Env, host, plans):
            raise SocketBypassRejected(bypasses[0])

    async def check_start(self, container: Container, points: Sequence[MountPoint]) -> None:
        """Raise SocketBypassRejected if a mount of a checked container now leads to /proc.

        For an unchecked container, only records the bypass.
        """
        source = await self.workers.run(bypasses.find_proc_mount, list(map(MountPlan, points)))
        if not source:
            return
        bypass = bypasses.make_proc_bypass(source)
        if container.is_socket_checked:
            raise SocketBypassRejected(bypass)
        await self.scan_unchecked()
        others = [
            old
            for old in self._bypasses.get(shorten_id(container.id), [])
            if old.kind != bypass.kind
        ]
        self._record_bypasses(container, [*others, bypass])

    async def scan_unchecked(self) -> None:
        """Record the bypasses of each unchecked container that hasn't been scanned yet.

        Call at startup, before files change. After a timeout, the next scan tries again.
        """
        for container in self.registry.list():
            if not container.is_socket_checked and shorten_id(container.id) not in self._bypasses:
                plans = list(map(MountPlan, container.mounts))
                with suppress(TimeoutError):  # the next scan tries again
                    bypasses = await self._find_container_bypasses(container, plans)
                    self._record_bypasses(
                        container, bypasses + await self._find_compose_bypasses(container, plans)
                    )

    async def list_findings(self) -> list[ProblemFinding]:
        """Scan unchecked containers, and return a problem for each service with a bypass.

        For tasks and job runs, only the newest container counts. Restore tests are ignored.
        """
        await self.scan_unchecked()
        by_service: dict[str, ProblemFinding] = {}
        for container in sorted(self.registry.list(), key=lambda candidate: candidate.created_ns):
            if container.kind in {TASK, JOB_RUN}:
                by_service.pop(container.service, None)
            bypasses = self._bypasses.get(shorten_id(container.id))
            if bypasses and container.kind is not RESTORE_TEST:
                by_service[container.service] = ProblemFinding(
                    f"socket of {container.service}",
                    "was found unrestricted",
                    "; ".join(f"{bypass.text} ({bypass.fix})" for bypass in bypasses),
                    join_command(["sampan", "inspect", container.name]),
                )
        return list(by_service.values())

    def _record_bypasses(self, container: Container, bypasses: list[SocketBypass]) -> None:
        """Remember the bypasses by short id and, if there are any, by a generated host name."""
        self._bypasses[shorten_id(container.id)] = bypasses
        if bypasses and SHORT_ID.fullmatch(container.config.Hostname):
            self._bypasses_by_hostname[container.config.Hostname] = bypasses

    def _list_inherited_bypasses(self, new: Container) -> list[SocketBypass]:
        """Return the bypasses of the containers that the new one replaces, or is a replica of.

        Updates and Compose name a successor ID_NAME. A copy from `inspect` has the old host name.
        """
        identifiers = [new.name.partition("_")[0]]
        for other in self.registry.list() if new.project else ():
            is_sibling = other.labels.get(SERVICE_LABEL) == new.labels.get(SERVICE_LABEL)
            if other.project == new.project and is_sibling:
                identifiers.append(shorten_id(other.id))
        inherited = list(self._bypasses_by_hostname.get(new.config.Hostname, ()))
        for identifier in identifiers:
            inherited += self._bypasses.get(identifier, ())
        return inherited

    async def _find_container_bypasses(
        self, container: Container, plans: Sequence[MountPlan]
    ) -> list[SocketBypass]:
        """Return the bypasses of a container's own labels, environment, settings and mounts."""
        env = (container.explicit_config or container.config).Env
        return await self._find_bypasses(container.explicit_labels, env, container.host, plans)

    async def _find_compose_bypasses(
        self, container: Container, plans: Sequence[MountPlan]
    ) -> list[SocketBypass]:
        """Return a bypass for a label that only the Compose files have. Raises TimeoutError.

        Returns [] without reading them if the container has the label or a misplaced one, has no
        bind mount, or names no Compose files.
        """
        labels = container.control_labels
        binds = [plan.point for plan in plans if plan.point.type == "bind"]
        if SOCKET in labels or MISPLACED in labels or not (binds and _CONFIG_FILES_LABEL in labels):
            return []
        files = labels[_CONFIG_FILES_LABEL]
        arguments = (binds, files.split(","), labels.get(SERVICE_LABEL, ""))
        location = await self.workers.run_with_timeout(
            _COMPOSE_READ_TIMEOUT_S, self._find_misplaced_label, *arguments, key=files
        )
        return [bypasses.make_misplaced_bypass(location)] if location else []

    def _find_misplaced_label(
        self, binds: Sequence[MountPoint], files: Sequence[str], service: str
    ) -> str:
        """Return where the Compose files misplace the label, which Compose doesn't send.

        Blocks. Returns "" if they don't, or if none of `binds` is an engine socket.
        """
        return self.read_misplaced(files, service) if select_sockets(binds, self._sockets) else ""

    async def _find_bypasses(
        self,
        labels: Mapping[str, str],
        env: Sequence[str] | None,
        host: HostSettings,
        plans: Sequence[MountPlan],
    ) -> list[SocketBypass]:
        """Resolve the containers that the settings refer to, and return `list_bypasses` of them.

        If a `VolumesFrom` source is missing, all containers of the project stand in. Without a
        socket label or such containers, returns [] without reading the disk.
        """
        names = [text.partition(":")[0] for text in host.VolumesFrom or ()]
        volumes_from = [other for other in map(self.registry.find, names) if other]
        if len(volumes_from) < len(names) and (project := labels.get(PROJECT_LABEL)):
            # Compose names the source by its id, which an update of the source has changed.
            volumes_from = [other for other in self.registry.list() if other.project == project]
        pid_owner = self.registry.find(parse_container_mode(host.PidMode) or "")
        has_label = list_misspelled_socket_keys(labels) or read_labels(labels).keys() & {
            SOCKET,
            MISPLACED,
        }
        stray_location = find_misplaced_access_label(SOCKET, labels, env, host.Annotations)
        if not (has_label or stray_location or volumes_from or pid_owner):
            return []
        own_plans = plan_mounts(ContainerConfig(), replace(host, VolumesFrom=None), lambda _: ())
        inputs = BypassCheckInput(
            labels=labels,
            stray_location=stray_location,
            host=host,
            plans=plans,
            own_destinations=frozenset(plan.point.destination for plan in own_plans),
            volumes_from=volumes_from,
            pid_owner=pid_owner,
        )
        find = partial(bypasses.list_bypasses, inputs, self._sockets, self.paths.exec_root)
        sources = " ".join(plan.point.source for plan in plans)
        return await self.workers.run_with_timeout(None, find, key=f"a mount of {sources}")

    def _list_mounts(self, name: str) -> Sequence[MountPoint]:
        """Return the mounts of the named container; none if it doesn't exist."""
        other = self.registry.find(name)
        return other.mounts if other else ()

    @property
    def _sockets(self) -> list[Path]:
        """The engine's unrestricted sockets, and the usual paths of Docker's socket."""
        return [*self.full_sockets, *map(Path, DOCKER_SOCKETS)]
