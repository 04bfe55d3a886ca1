"""A gateway container of a debugging client or a frontend. See containers.py."""

import asyncio
from collections.abc import Sequence
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from sampan.builder.entitlements import check_step
from sampan.builder.executor import ContainerProcess, ExecStep, InteractiveContainer, StepOverrides
from sampan.builder.llb.programs import is_insecure
from sampan.builder.lower.stage import DEFAULT_PATH
from sampan.builder.secrets import ClientSecrets
from sampan.builder.step_mounts import BuildSecretNotFound
from sampan.errors import InvalidArgument
from sampan.wire.buildkit.processes import InitMessage
from sampan.wire.buildkit.protobuf import unpack_integers


class ClientContainer(Struct, frozen=True):
    """A gateway container; `step` holds the settings that its processes share.

    `mount_paths` are the host paths of its mounts in request order, with None for a tmpfs.
    """

    container: InteractiveContainer
    step: ExecStep
    mount_paths: Sequence[Path | None]
    client_secrets: ClientSecrets
    entitlements: frozenset[str]

    def get_mount_path(self, index: int) -> Path:
        """Return the host path of a mount. Raises InvalidArgument for a bad index or a tmpfs."""
        if not 0 <= index < len(self.mount_paths):
            raise InvalidArgument(
                f"mount index {index} is out of bounds ({len(self.mount_paths)} available)"
            )
        root_path = self.mount_paths[index]
        if root_path is None:
            raise InvalidArgument(f"mountable {index} not found")
        return root_path

    async def start(self, request: InitMessage) -> ContainerProcess:
        """Start a process in the container, with the requested secrets in its environment.

        PATH, and TERM with a terminal, get defaults; a missing optional secret is empty. Raises
        InvalidArgument if there is no command, EntitlementNotGranted, BuildSecretNotFound or
        LaunchFailed.
        """
        meta = request.Meta
        if meta is None or not meta.args:
            raise InvalidArgument("no command specified")
        insecure = is_insecure(request.Security)
        check_step(self.entitlements, host_network=False, insecure=insecure)
        env = dict(variable.partition("=")[::2] for variable in meta.env)
        for secret in request.secretenv:
            value = await self.client_secrets.secrets.get(secret.ID)
            if value is None and not secret.optional:
                raise BuildSecretNotFound(secret.ID)
            env[secret.name] = (value or b"").decode("utf-8", "surrogateescape")
        defaults = {"PATH": DEFAULT_PATH, **({"TERM": "xterm"} if request.Tty else {})}
        step = replace(
            self.step,
            argv=tuple(meta.args),
            env={**defaults, **self.step.env, **env},
            cwd=meta.cwd or "/",
            user=meta.user,
            overrides=replace(self.step.overrides or StepOverrides(), privileged=insecure),
            terminal=request.Tty,
        )
        return await self.container.start(step, stdin=0 in unpack_integers(request.Fds))


class ContainerSlot:
    """Tracks a container's lifecycle from its request to its removal."""

    def __init__(self) -> None:
        self.created: asyncio.Future[ClientContainer] = asyncio.get_running_loop().create_future()
        self.released = asyncio.Event()
        self.task: asyncio.Future[None] | None = None  # done when cleanup is complete
