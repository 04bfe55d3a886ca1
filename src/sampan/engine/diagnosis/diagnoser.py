"""Collect the evidence about a container, and apply the rules to it.

This runs only after a failure or for `why`, and the daemon imports it on first use. It changes
nothing and opens no connections. A diagnosis is optional, so an unresponsive disk
or an unexpected error only results in no diagnosis.
"""

import logging
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.create.ports import list_port_requests
from sampan.engine.containers.io.logs import ContainerLogs
from sampan.engine.containers.operation import ContainerOperation
from sampan.engine.containers.record import HEALTH_HEALTHY, Container, MountPoint
from sampan.engine.containers.run.rootfs import RootFilesystems
from sampan.engine.containers.spec.user_namespace import Remapping
from sampan.engine.containers.symptoms import Examination, Symptom, SymptomKind
from sampan.engine.diagnosis.connections import ConnectionInspector
from sampan.engine.diagnosis.credentials import CredentialChanges
from sampan.engine.diagnosis.evidence import ContainerEvidence, FileEvidence, PortHolder
from sampan.engine.diagnosis.files import (
    ContainerFileReader,
    list_empty_binds,
    list_unwritable_mounts,
    map_hidden_names,
    read_command,
    read_health_command,
)
from sampan.engine.diagnosis.invocation import find_dropped_operator
from sampan.engine.diagnosis.processes import is_signal_ignored
from sampan.engine.diagnosis.rules import apply_rules, list_notes
from sampan.errors import InvalidArgument, SampanError
from sampan.lib.go.gotime import now_ns
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.linux.privileges import read_privileges
from sampan.logs.excerpt import find_final_message
from sampan.network.ports.portmap import PortAllocated
from sampan.runtime.emulation import explain_unrunnable
from sampan.store.images import ImageStore
from sampan.volumes.store import VolumeStore
from sampan.wire.recorder.records import Diagnosis

log = logging.getLogger(__name__)

_DISK_TIMEOUT_S = 3.0
_MAX_CACHED_EXITS = 64
_LOG_LINES = 200
_FINAL_MESSAGE_WINDOW_NS = 5 * NANOS  # the container has survived an older error
_FIRST_RESERVED_EXIT_CODE = 126  # from here on: a failed exec or a signal
_GENERIC_EXIT_CODE = 255


class Diagnoser(ContainerOperation, kw_only=True):
    rootfs: RootFilesystems
    images: ImageStore
    volumes: VolumeStore
    remapping: Remapping
    credentials: CredentialChanges
    connections: ConnectionInspector
    logs: ContainerLogs
    # By container and start time. An update asks again after the sandbox's evidence is gone.
    _exits: dict[tuple[str, int], Examination] = field(default_factory=dict)

    async def diagnose(self, container: Container, symptom: Symptom) -> Diagnosis | None:
        """Return the proven cause of a failure, if any, and pass the notes to the recorder."""
        examination = await self.examine(container, symptom)
        if examination.notes:
            self.events.record_evidence(container, examination.notes)
        return examination.diagnosis

    async def examine(self, container: Container, symptom: Symptom) -> Examination:
        """Return the cause of a symptom and the notes about it. Errors are only logged."""
        run = container.id, container.state.started_ns
        is_exit = symptom.kind is SymptomKind.EXITED
        if is_exit and run in self._exits:
            return self._exits[run]
        examination = Examination()
        try:
            evidence = await self._collect_evidence(container, symptom)
            examination = Examination(apply_rules(evidence), list_notes(evidence))
        except (SampanError, OSError) as error:  # for example, the container was removed meanwhile
            log.debug(fields("container.not_diagnosed", id=container.id, why=error))
        except Exception:  # the caller must still handle the failure itself
            log.exception(fields("container.not_diagnosed", id=container.id))
        if is_exit:
            self._exits[run] = examination
            if len(self._exits) > _MAX_CACHED_EXITS:
                del self._exits[next(iter(self._exits))]
        return examination

    async def _collect_evidence(self, container: Container, symptom: Symptom) -> ContainerEvidence:
        """Collect the evidence that the symptom calls for."""
        state = container.state
        uptime_s = ((now_ns() if state.pid else state.finished_ns) - state.started_ns) / NANOS
        evidence = ContainerEvidence(
            container=container,
            symptom=symptom,
            uptime_s=uptime_s,
            left_behind=self.live.list_left_behind(container),
        )
        if symptom.kind is SymptomKind.STOP_TIMED_OUT:
            is_ignored = await self.workers.run(is_signal_ignored, container, symptom.stop_signal)
            return replace(evidence, ignores_stop_signal=is_ignored)
        if symptom.kind is SymptomKind.START_FAILED and symptom.exit_code not in {126, 127}:
            return replace(evidence, port_holder=self._find_port_holder(container, symptom.error))
        if evidence.is_running or symptom.kind is SymptomKind.EXITED:
            evidence = await self.connections.add_evidence(evidence)
        if container.project:
            with suppress(TimeoutError):
                operator = await self.workers.run_with_timeout(
                    _DISK_TIMEOUT_S,
                    lambda: find_dropped_operator(container),
                    key=f"the Compose files of {container.project}",
                )
                evidence = replace(evidence, dropped_operator=operator)
        has_binds = any(mount.type == "bind" for mount in container.mounts)
        is_check_failing = state.health and state.health.status != HEALTH_HEALTHY
        if evidence.has_failed or (evidence.is_running and (has_binds or is_check_failing)):
            files = await self._inspect_files(container, symptom.argv or container.argv)
            evidence = replace(evidence, files=files)
        return await self._add_failure_evidence(evidence) if evidence.has_failed else evidence

    async def _add_failure_evidence(self, evidence: ContainerEvidence) -> ContainerEvidence:
        """Return the evidence with the platform, changed credentials and the final log message."""
        container = evidence.container
        image = await self.workers.run(self.images.get, container.image_id)
        is_unrunnable = await self.workers.run(explain_unrunnable, image.spec.platform)
        databases = [container, *(peer.container for peer in evidence.peers)]
        changes = [await self.credentials.find(database) for database in databases]
        return replace(
            evidence,
            unrunnable_platform=str(image.spec.platform) if is_unrunnable else "",
            changed_credentials=[change for change in changes if change],
            final_message=await self._read_final_message(container, evidence.symptom),
        )

    async def _read_final_message(self, container: Container, symptom: Symptom) -> str:
        """Return what the application logged last, if it then exited with its own error status."""
        is_reserved = _FIRST_RESERVED_EXIT_CODE <= symptom.exit_code < _GENERIC_EXIT_CODE
        if symptom.kind is not SymptomKind.EXITED or is_reserved:
            return ""
        records = await self.logs.read_last(container, _LOG_LINES)
        since_ns = now_ns() - _FINAL_MESSAGE_WINDOW_NS
        recent = [record for record in records if record.time_ns > since_ns]
        # Buffered standard output is flushed at the exit, so it may be older than the error output.
        if any(record.stream == "stderr" for record in recent) and recent[-1].stream == "stdout":
            return ""
        return find_final_message([record.log for record in recent])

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
            evidence = replace(evidence, health_command=read_health_command(files, container))
        with suppress(OSError):
            declared = container.config.Volumes or ()  # the image expects empty mounts there
            hidden = map_hidden_names(files)
            empty = [
                mount for mount in list_empty_binds(files) if mount.destination not in declared
            ]
            created = list(self.live.created_sources)
            evidence = replace(
                evidence,
                hidden_names=hidden,
                hiding_mounts=[mount for mount in empty if mount in hidden],
                created_mounts=[mount for mount in empty if mount.source in created],
            )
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
