"""Build the task spec for a monitor: directories, runtime, streams and log. Pure."""

import platform
from collections.abc import Mapping
from pathlib import Path

from msgspec.structs import replace

from sampan.engine.containers.paths import ContainerPaths
from sampan.engine.containers.record import Container
from sampan.lib.go.gotime import format_ns
from sampan.lib.ids import ContainerId
from sampan.logs import drivers, tags
from sampan.logs.remotes import REMOTE_DRIVERS
from sampan.runtime.runtimes import Runtimes
from sampan.runtime.task_spec import ContainerTaskSpec, LogTarget, RemoteLog


class TaskSpecBuilder:
    def __init__(self, *, paths: ContainerPaths, runtimes: Runtimes) -> None:
        self._paths = paths
        self._runtimes = runtimes

    def spec(self, container: Container) -> ContainerTaskSpec:
        """Return the task spec of a container, which is the same for each of its runs."""
        config = container.config
        host = container.host
        rows, columns = host.ConsoleSize or (0, 0)
        return replace(
            self.make_cleanup_spec(container.id, host.Runtime),
            terminal=config.Tty,
            open_stdin=config.OpenStdin,
            stdin_once=config.StdinOnce,
            console_size=(rows, columns),
            log=make_log_target(container),
            cgroup_path=self._paths.cgroup(container.id, host.CgroupParent),
            spool_dir=self._paths.container_dir(container.id),
        )

    def make_cleanup_spec(
        self, identifier: ContainerId, runtime_name: str = ""
    ) -> ContainerTaskSpec:
        """Return a task spec that suffices to clean up after a container without a record."""
        runtime = self._runtimes.get(runtime_name)
        return ContainerTaskSpec(
            id=identifier,
            bundle=self._paths.bundle(identifier),
            state_dir=self._paths.task_dir(identifier),
            runtime_path=runtime.path,
            runtime_args=runtime.args,
        )


def make_log_target(container: Container) -> LogTarget | RemoteLog | None:
    """Return where the monitor sends the container's log: file, remote driver or None.

    A remote driver's log file, if it has one, is its local cache.
    """
    settings = container.host.LogConfig
    options = settings.Config or {}
    file = _make_file_target(container, options) if container.log_path else None
    if settings.Type not in REMOTE_DRIVERS:
        return file
    buffering = drivers.parse_buffering(options)
    return RemoteLog(
        driver=settings.Type,
        settings=REMOTE_DRIVERS[settings.Type].settings(options, _make_log_tag_input(container)),
        buffer_bytes=buffering.size_bytes,
        drops=buffering.is_non_blocking,
        cache=file,
    )


def _make_file_target(container: Container, options: Mapping[str, str]) -> LogTarget | None:
    """Return the log file with its rotation and attributes; None if the driver writes no file."""
    driver = container.host.LogConfig.Type
    if not drivers.has_log_file(driver, options):
        return None
    rotation = drivers.parse_rotation(driver, options)
    return LogTarget(
        path=Path(container.log_path),
        max_size_bytes=rotation.max_size_bytes,
        max_files=rotation.max_files,
        compress=rotation.compress,
        attrs=tags.build_attributes(options, _make_log_tag_input(container)) if options else {},
    )


def _make_log_tag_input(container: Container) -> tags.LogTagContext:
    """Return the container's fields that log tag templates and log attributes can use."""
    return tags.LogTagContext(
        id=container.id,
        name=container.name,
        image_id=container.image_id,
        image_name=container.image_name,
        command=" ".join(container.argv),
        labels=container.labels,
        env=dict(entry.partition("=")[::2] for entry in container.config.Env or ()),
        hostname=platform.node(),
        created=format_ns(container.created_ns),
        argv=container.argv,
    )
