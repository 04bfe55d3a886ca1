"""Refuse a container whose egress allowlist would be ignored or could be bypassed.

A container in another container's network is subject to that owner's allowlist, and to the same
checks. They run at creation and before each start, because mounts and owners can change.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from sampan.engine.causes import get_current_cause
from sampan.engine.containers.create.mounts import MountPlan, plan_mounts
from sampan.engine.containers.features import ContainerFeature, RunEnvironment
from sampan.engine.containers.kinds import SERVICE_LABEL
from sampan.engine.containers.record import Container
from sampan.engine.containers.run.dependencies import find_network_owner, is_egress_restricted
from sampan.engine.findings import ProblemFinding
from sampan.errors import Conflict, InvalidArgument
from sampan.network.service import NodeNetworking
from sampan.runtime.runtimes import Runtimes
from sampan.wire.containers import CreateRequest, HostSettings
from sampan.wire.extensions.labels import (
    COMPOSE_PREFIX,
    CONTAINER,
    EGRESS,
    HOOK_HAS_LABELS,
    SOCKET,
    check_labels,
    find_misplaced_access_label,
    read_labels,
)
from sampan.wire.recorder.commands import join_command

_HOOK_LABEL = f"{COMPOSE_PREFIX}hook"
_COMPOSE_READ_TIMEOUT_S = 3.0  # the files may be on an unresponsive disk


class EgressChecks(ContainerFeature, kw_only=True):
    network: NodeNetworking
    runtimes: Runtimes
    full_sockets: tuple[Path, ...]
    # Given Compose files and a service, returns the key under which the label is misplaced, or "".
    read_misplaced: Callable[[Sequence[str], str], str]

    async def adapt_request(self, request: CreateRequest) -> tuple[CreateRequest, list[str]]:
        """Give a `pre_start` hook the allowlist of the replica whose volumes it mounts.

        Docker Compose creates a hook's container without the labels of its service.
        """
        labels = request.Labels or {}
        sources = request.HostConfig.VolumesFrom
        if _HOOK_LABEL not in labels or EGRESS in read_labels(labels) or not sources:
            return request, []
        if HOOK_HAS_LABELS in labels:  # this update may be removing the replica's allowlist
            return request, []
        replica = self.registry.get(sources[0].partition(":")[0])
        if allowlist := replica.control_labels.get(EGRESS):
            request = replace(request, Labels={**labels, EGRESS: allowlist})
        return request, []

    async def admit(
        self,
        container: Container,
        plans: Sequence[MountPlan],
        warnings: list[str],
        *,
        is_restored: bool,
    ) -> tuple[Container, list[str]]:
        if is_egress_restricted(container, self.registry.find):
            await self._check_container(container, plans)
        elif not is_restored:
            env = (container.explicit_config or container.config).Env
            _check_not_misplaced(container.explicit_labels, env, container.host)
            await self._check_compose_files(container.explicit_labels)
        return container, warnings

    async def check_template(self, request: CreateRequest) -> None:
        labels = request.Labels or {}
        host = request.HostConfig
        check_labels(labels, CONTAINER)
        if EGRESS in read_labels(labels):
            await self._check_bypass(
                "the job", labels, host, plan_mounts(request, host, lambda _: ())
            )
        else:
            _check_not_misplaced(labels, request.Env, host)

    async def acquire(self, container: Container, run: RunEnvironment) -> RunEnvironment:
        if not is_egress_restricted(container, self.registry.find):
            return run
        await self._check_container(container, list(map(MountPlan, run.mounts)))
        owner = find_network_owner(container, self.registry.get)
        if owner and not self.network.egress.is_restricted(owner.id):
            raise Conflict(
                f"{container.name} uses the network of {owner.name}, whose egress allowlist is "
                f"not enforced yet: restart {owner.name}"
            )
        return run

    async def _check_container(self, container: Container, plans: Sequence[MountPlan]) -> None:
        from sampan.wire.extensions.egress import parse_allowlist

        name = container.service or "the container"
        labels = container.control_labels
        await self._check_bypass(name, labels, container.host, plans)
        owner = find_network_owner(container, self.registry.find)
        if owner and owner.id != container.id and EGRESS in labels:
            enforced = owner.control_labels.get(EGRESS)
            if not enforced or str(parse_allowlist(enforced)) != str(
                parse_allowlist(labels[EGRESS])
            ):
                raise InvalidArgument(
                    f"{name} uses the network of {owner.display_name}: "
                    f"set {EGRESS} on {owner.display_name}"
                )

    async def _check_bypass(
        self, name: str, labels: Mapping[str, str], host: HostSettings, plans: Sequence[MountPlan]
    ) -> None:
        from sampan.engine.egress import bypasses

        def find() -> str:
            return bypasses.find_in_settings(host, self.runtimes) or bypasses.find_in_mounts(
                host,
                plans,
                self.full_sockets,
                self.paths.exec_root,
                has_restricted_socket=SOCKET in read_labels(labels),
            )

        if bypass := await self.workers.run_with_timeout(None, find):
            raise InvalidArgument(f"{name} could bypass its egress allowlist with {bypass}")

    async def _check_compose_files(self, labels: Mapping[str, str]) -> None:
        """Raise InvalidArgument if the label is in a section that Docker Compose does not send."""
        files = labels.get(f"{COMPOSE_PREFIX}project.config_files")
        # Our own client checks its files. Rollbacks and automatic updates do not follow them.
        if not files or "compose" not in get_current_cause().program:
            return
        arguments = (files.split(","), labels.get(SERVICE_LABEL, ""))
        with suppress(TimeoutError):
            if location := await self.workers.run_with_timeout(
                _COMPOSE_READ_TIMEOUT_S, self.read_misplaced, *arguments, key=files
            ):
                raise InvalidArgument(
                    f"label {EGRESS} restricts nothing under {location}: "
                    "move it to the service's own labels"
                )

    async def list_findings(self) -> list[ProblemFinding]:
        """Return a problem for each container that an earlier release started with the label."""
        findings = []
        for identifier, pid in self.live.unenforced_egress.items():
            container = self.registry.find(identifier)
            if container and container.state.pid == pid:
                findings.append(
                    ProblemFinding(
                        f"egress of {container.name}",
                        "was found unrestricted",
                        "its allowlist has no effect until the container is restarted",
                        join_command(["sampan", "restart", container.name]),
                    )
                )
        return findings


def _check_not_misplaced(
    labels: Mapping[str, str], env: Sequence[str] | None, host: HostSettings
) -> None:
    if location := find_misplaced_access_label(EGRESS, labels, env, host.Annotations):
        raise InvalidArgument(
            f"label {EGRESS} restricts nothing inside {location}: make it a label of its own"
        )
