"""Collect the evidence about a container, and apply the rules to it.

This runs only after a failure or for `why`, and the daemon imports it on first use. It changes
nothing, reads no logs and opens no connections. A diagnosis is optional, so an unresponsive disk
or an unexpected error only results in no diagnosis.
"""

import logging
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from sampan.engine.containers.create.ports import list_port_requests
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import HEALTH_STARTING, Container, MountPoint
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.engine.containers.run.rootfs import RootFilesystems
from sampan.engine.containers.spec.user_namespace import Remapping
from sampan.engine.containers.symptoms import Symptom, SymptomKind
from sampan.engine.diagnosis.credentials import CredentialChanges
from sampan.engine.diagnosis.environment import (
    LOOPBACK_HOSTS,
    HostReference,
    list_host_references,
    parse_environment,
)
from sampan.engine.diagnosis.evidence import ContainerEvidence, FileEvidence, PortHolder
from sampan.engine.diagnosis.files import (
    ContainerFileReader,
    list_hiding_mounts,
    list_unwritable_mounts,
    read_command,
)
from sampan.engine.diagnosis.peers import has_own_network, list_exposed_ports, list_peers
from sampan.engine.diagnosis.processes import is_signal_ignored, read_listening_ports
from sampan.engine.diagnosis.rules import apply_rules
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.go.gotime import now_ns
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.linux.privileges import read_privileges
from sampan.network.ports.portmap import PortAllocated
from sampan.runtime.emulation import explain_unrunnable
from sampan.store.images import ImageStore
from sampan.volumes.store import VolumeStore
from sampan.wire.recorder.records import Diagnosis

log = logging.getLogger(__name__)

_DISK_TIMEOUT_S = 3.0
_MAX_PEER_STARTUP_NS = 300 * NANOS


class Diagnoser(ContainerOperation, kw_only=True):
    rootfs: RootFilesystems
    images: ImageStore
    volumes: VolumeStore
    remapping: Remapping
    credentials: CredentialChanges

    async def diagnose(self, container: Container, symptom: Symptom) -> Diagnosis | None:
        """Return the cause of a symptom and its fix, or None if no rule matches.

        Never raises: logs errors and returns None.
        """
        try:
            return apply_rules(await self._collect_evidence(container, symptom))
        except (SampanError, OSError) as error:  # for example, the container was removed meanwhile
            log.debug(fields("container.not_diagnosed", id=container.id, why=error))
        except Exception:  # the caller must still handle the failure itself
            log.exception(fields("container.not_diagnosed", id=container.id))
        return None

    async def _collect_evidence(self, container: Container, symptom: Symptom) -> ContainerEvidence:
        """Collect the evidence that the symptom calls for.

        A stop timeout gets only the signal check, and a failed start (except codes 126 and 127)
        only the port holder. Otherwise, a running container that is alone in its network gets its
        ports, and any failure gets `_add_failure_evidence`.
        """
        evidence = ContainerEvidence(container=container, symptom=symptom)
        if symptom.kind is SymptomKind.STOP_TIMED_OUT:
            is_ignored = await self.workers.run(is_signal_ignored, container, symptom.stop_signal)
            return replace(evidence, ignores_stop_signal=is_ignored)
        if symptom.kind is SymptomKind.START_FAILED and symptom.exit_code not in {126, 127}:
            return replace(evidence, port_holder=self._find_port_holder(container, symptom.error))
        # A published port may belong to a sidecar, such as a proxy that must not be bypassed.
        is_running = symptom.kind in {SymptomKind.NONE, SymptomKind.NOT_READY}
        if is_running and self._is_alone_in_network(container):
            evidence = replace(
                evidence,
                uptime_s=(now_ns() - container.state.started_ns) / NANOS,
                published=_map_published_ports(container),
                listening=await self.workers.run(read_listening_ports, container),
            )
        return await self._add_failure_evidence(evidence) if evidence.has_failed else evidence

    async def _add_failure_evidence(self, evidence: ContainerEvidence) -> ContainerEvidence:
        """Return the evidence with files, platform, localhost references, peers and credentials."""
        container = evidence.container
        image = await self.workers.run(self.images.get, container.image_id)
        is_unrunnable = await self.workers.run(explain_unrunnable, image.spec.platform)
        references = list_host_references(parse_environment(container.config.Env))
        peers = [
            replace(peer, is_starting=await self._is_starting(peer.container, container))
            for peer in list_peers(container, self.registry.list(), references)
        ]
        databases = [container, *(peer.container for peer in peers)]
        changes = [await self.credentials.find(database) for database in databases]
        return replace(
            evidence,
            files=await self._inspect_files(container, evidence.symptom.argv or container.argv),
            unrunnable_platform=str(image.spec.platform) if is_unrunnable else "",
            local_references=self._list_local_references(container, references),
            peers=peers,
            changed_credentials=[change for change in changes if change],
        )

    async def _inspect_files(self, container: Container, argv: Sequence[str]) -> FileEvidence:
        """Mount the container's root read-only, and read the file evidence within a timeout."""
        async with self.rootfs.open_view(container.id, lambda root: root, writing=False) as root:
            return await self.workers.run_with_timeout(
                _DISK_TIMEOUT_S,
                lambda: self._read_files(root, container, argv),
                key=f"the files of {container.service}",
            )

    def _read_files(self, root: Path, container: Container, argv: Sequence[str]) -> FileEvidence:
        """Collect the file evidence; omit the parts that cannot be read. Blocks.

        Declared volumes don't count as hiding mounts. Owners are not checked in a user namespace.
        """
        tmpfs = [MountPoint("tmpfs", path) for path in container.host.Tmpfs or ()]
        mounts = [_resolve_destination(root, mount) for mount in (*container.mounts, *tmpfs)]
        files = ContainerFileReader(root, mounts, list(filter(self._is_readable, mounts)))
        evidence = FileEvidence()
        with suppress(OSError):  # this evidence remains unknown
            evidence = FileEvidence(
                command=read_command(files, container, argv),
                has_shell=files.find_mode("/bin/sh") is not None,
            )
        with suppress(OSError):
            declared = container.config.Volumes or ()  # the image expects empty mounts there
            hiding = [
                mount for mount in list_hiding_mounts(files) if mount.destination not in declared
            ]
            evidence = replace(evidence, hiding_mounts=hiding)
        # In a user namespace, the files' owners have other IDs on the host.
        if not (self.remapping.get_userns(container.host) or read_privileges().ids):
            with suppress(OSError, InvalidArgument):
                unwritable = list_unwritable_mounts(files, container)
                evidence = replace(evidence, unwritable_mounts=unwritable)
        return evidence

    def _is_readable(self, mount: MountPoint) -> bool:
        """Return whether the mount's source on the host contains the mount's files.

        That holds for bind mounts, and for volumes without options or subpath. An NFS volume, for
        example, may be unmounted.
        """
        if mount.type == "volume":
            return not (mount.subpath or self.volumes.get(mount.name).options)
        return mount.type == "bind"

    async def _is_starting(self, peer: Container, container: Container) -> bool:
        """Return whether a peer is not ready yet, and was started before the container exited.

        The peer must have run for less than five minutes. It is not ready if its health is
        `starting` or, without a health check, if it exposes ports but has no reachable listener.
        """
        exited_ns = now_ns() if container.state.pid else container.state.finished_ns
        if not (
            peer.state.pid and now_ns() - _MAX_PEER_STARTUP_NS < peer.state.started_ns < exited_ns
        ):
            return False
        if peer.state.health:
            return peer.state.health.status == HEALTH_STARTING
        if not list_exposed_ports(peer):
            return False
        listening = await self.workers.run(read_listening_ports, peer)
        return listening is not None and not listening.reachable

    def _list_local_references(
        self, container: Container, references: Sequence[HostReference]
    ) -> list[HostReference]:
        """Return the references to a database on loopback, unless others share that interface."""
        local = [
            reference
            for reference in references
            if reference.is_database and reference.host in LOOPBACK_HOSTS
        ]
        return local if local and self._is_alone_in_network(container) else []

    def _is_alone_in_network(self, container: Container) -> bool:
        """Return whether the container has its own network, which no other container joins.

        Joining any container of the same service counts.
        """
        for other in self.registry.list():
            owner = find_network_owner(other, self.registry.find)
            if owner and owner is not other and owner.service == container.service:
                return False
        return has_own_network(container)

    def _find_port_holder(
        self, container: Container, error: BaseException | None
    ) -> PortHolder | None:
        """Return the container that holds the host port, if a port conflict caused `error`."""
        while error and not isinstance(error, PortAllocated):
            error = error.__cause__
        if not isinstance(error, PortAllocated):
            return None
        for other in self.registry.list_all():
            ports = [(port.proto, port.host_ip, port.host_port) for port in other.ports]
            if other.id in self.live.starts and other.id != container.id:  # not recorded yet
                requests = list_port_requests(other.config, other.host)
                ports += [(port.proto, port.host_ip, port.host_port) for port in requests]
            if any(error.is_caused_by(*port) for port in ports):
                return PortHolder(other.display_name, error.port)
        return None


def _resolve_destination(root: Path, mount: MountPoint) -> MountPoint:
    """Return a mount at its real path, or unchanged if that cannot be determined.

    For example, /bin may be a symlink to /usr/bin.
    """
    with suppress(OSError):  # the path is below /dev, /proc or /sys
        return replace(mount, destination=ContainerFileReader(root).resolve(mount.destination))
    return mount


def _map_published_ports(container: Container) -> dict[int, int]:
    """Return the TCP host ports by container port. A domain's hidden port has host port 0."""
    published = {port.container_port: 0 for port in container.ports if port.proto == "tcp"}
    for request in list_port_requests(container.config, container.host):
        if request.proto == "tcp":
            published[request.container_port] = request.host_port
    return published
