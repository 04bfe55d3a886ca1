"""LLB exec operations: a root, additional mounts, and a result for each requested output.

    mount            what it becomes
    bind             files of an input; with an output, the content after the run is a result
    cache            as `RUN --mount=type=cache`; its content is not a result
    tmpfs            at /dev/shm, it sets the shared memory size
    secret, ssh      provided by the client

A program runs once, whichever of its results is requested first. Each result is cached under its
own key.
"""

import asyncio
import posixpath
from collections.abc import Mapping, Sequence

from msgspec import field

from sampan.builder.cache.keys import CacheKey, make_cache_key
from sampan.builder.dockerfile.run_mounts import MountKind, RunMount, Sharing
from sampan.builder.entitlements import check_step
from sampan.builder.executor import StepOverrides
from sampan.builder.lower.stage import DEFAULT_PATH
from sampan.builder.ops.exec import ROOT_OUTPUT, Program, RunOp
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import Emit
from sampan.builder.results import ImageState, VertexResult
from sampan.builder.step_mounts import PlannedMount
from sampan.errors import InvalidArgument
from sampan.lib.structs import BaseComponent
from sampan.wire.buildkit.llb import ExecMeta, ExecMount, ExecOp, MountType, SecretMountOptions
from sampan.wire.buildkit.protobuf import unpack_integers
from sampan.wire.containers import Ulimit

SHARING_MODES = (Sharing.SHARED, Sharing.PRIVATE, Sharing.LOCKED)
_NETWORK_MODES = ("", "host", "none")


class BadDefinition(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"invalid LLB definition: {reason}")


class SharedRun(BaseComponent):
    """Runs a program once for all its results."""

    op: RunOp
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    _key: CacheKey | None = None
    _results: Mapping[int, ImageState] | None = None

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Return the program's cache key, computed only once."""
        async with self._lock:
            if self._key is None:
                self._key = await self.op.key(inputs)
            return self._key

    async def run_once(
        self, inputs: Sequence[VertexResult], emit: Emit
    ) -> Mapping[int, ImageState]:
        """Run the program, only once, and return its resulting states by output number.

        Concurrent callers wait. A failure is not remembered, so the next caller runs the program
        again.
        """
        async with self._lock:
            if self._results is None:
                self._results = await self.op.execute(inputs, emit)
            return self._results


class ProgramResult(BaseComponent):
    """An Operation for one output of a shared run.

    `output_index` is ROOT_OUTPUT or a mount's output.
    """

    shared: SharedRun
    output_index: int

    async def key(self, inputs: Sequence[VertexResult]) -> CacheKey | None:
        """Return the cache key of this output of the program: its root or a mount.

        The root has the program's key. A mount's key also covers its previous state and its index.
        """
        key = await self.shared.key(inputs)
        if key is None or self.output_index == ROOT_OUTPUT:
            return key
        return make_cache_key(
            "exec-mount", self._get_mount_base(inputs), key.digest, self.output_index
        )

    def _get_mount_base(self, inputs: Sequence[VertexResult]) -> str:
        """Return the identity of the state that was in the mount before the program ran."""
        mounts = self.shared.op.program.mounts
        source = next(mount.source for mount in mounts if mount.output == self.output_index)
        return inputs[source].identity if source else ""

    async def run(self, inputs: Sequence[VertexResult], emit: Emit) -> VertexResult:
        """Run the shared program if it hasn't run yet, and return this output's state."""
        return (await self.shared.run_once(inputs, emit))[self.output_index]


def find_root(mounts: Sequence[ExecMount]) -> ExecMount:
    """Return the mount at "/". Raises BadDefinition."""
    for mount in mounts:
        if resolve_target(mount) == "/":
            return mount
    raise BadDefinition("a program without a root")


def plan_program(exec_op: ExecOp, tools: StepTools, used_outputs: frozenset[int]) -> Program:
    """Convert an exec operation; `used_outputs` are the outputs that others use.

    PATH gets a default, and secret environment variables become secret mounts. Raises BadDefinition
    without arguments or a root, and EntitlementNotGranted.
    """
    meta = exec_op.meta
    if meta is None or not meta.args:
        raise BadDefinition("a program without arguments")
    network = get_network_name(exec_op.network)
    insecure = is_insecure(exec_op.security)
    check_step(tools.entitlements, host_network=network == "host", insecure=insecure)
    root = find_root(exec_op.mounts)
    cwd = meta.cwd or "/"
    mounts = [plan_mount(mount, cwd, used_outputs) for mount in exec_op.mounts if mount is not root]
    mounts += [
        PlannedMount(
            RunMount(
                kind=MountKind.SECRET, id=secret.ID, env=secret.name, required=not secret.optional
            )
        )
        for secret in exec_op.secretenv
    ]
    overrides, key_fields = plan_settings(meta, readonly=root.readonly, insecure=insecure)
    return Program(
        argv=tuple(meta.args),
        env={"PATH": DEFAULT_PATH, **dict(variable.partition("=")[::2] for variable in meta.env)},
        unkeyed_env=_list_proxies(meta),
        cwd=cwd,
        user=meta.user,
        network_mode=tools.network_mode,
        hostname=meta.hostname or tools.hostname,
        keyed_hostname=meta.hostname,
        network=network,
        mounts=tuple(mounts),
        overrides=overrides,
        keyed_overrides=key_fields,
        exit_codes=frozenset(unpack_integers(meta.validExitCodes)) or frozenset({0}),
    )


def plan_settings(
    meta: ExecMeta, *, readonly: bool, insecure: bool
) -> tuple[StepOverrides | None, dict[str, object]]:
    """Return the step's overrides, or None, and the subset that belongs in its cache key.

    None means that all are defaults. Ulimits and the cgroup parent are not in the key.
    """
    hosts = tuple(f"{host.Host}:{host.IP}" for host in meta.extraHosts)
    overrides = StepOverrides(
        extra_hosts=hosts,
        ulimits=tuple(
            Ulimit(Name=ulimit.Name, Soft=ulimit.Soft, Hard=ulimit.Hard) for ulimit in meta.ulimit
        ),
        cgroup_parent=meta.cgroupParent,
        readonly_root=readonly,
        privileged=insecure,
    )
    key_fields: dict[str, object] = {"extra_hosts": hosts} if hosts else {}
    if readonly:
        key_fields["readonly_root"] = True
    if insecure:
        key_fields["security"] = "insecure"
    return (None if overrides == StepOverrides() else overrides), key_fields


def _list_proxies(meta: ExecMeta) -> dict[str, str]:
    """Return the proxy environment variables that are set, in lower and upper case."""
    proxy_env = meta.proxy_env
    if proxy_env is None:
        return {}
    proxies: dict[str, str] = {}
    for name in ("http_proxy", "https_proxy", "ftp_proxy", "no_proxy", "all_proxy"):
        if value := getattr(proxy_env, name):
            proxies |= {name: value, name.upper(): value}
    return proxies


def is_insecure(number: int) -> bool:
    """Return whether a security mode is the privileged one. Raises BadDefinition."""
    if number not in {0, 1}:
        raise BadDefinition(f"invalid security mode {number}")
    return number == 1


def get_network_name(number: int) -> str:
    """Return "host" for mode 1, "none" for 2, and otherwise "" for the build's own network."""
    return _NETWORK_MODES[number] if 0 <= number < len(_NETWORK_MODES) else ""


def resolve_target(mount: ExecMount, cwd: str = "/") -> str:
    """Return the mount's destination as a normalised absolute path, relative to `cwd`."""
    return posixpath.normpath(posixpath.join("/", cwd, mount.dest)).replace("//", "/")


def plan_mount(mount: ExecMount, cwd: str, used_outputs: frozenset[int]) -> PlannedMount:
    """Convert a mount; inputs are numbered from 1, after the root.

    Only a writable bind mount in `used_outputs` gets an output. Raises BadDefinition for an unknown
    type or missing options.
    """
    source = mount.input + 1 if mount.input >= 0 else 0
    target = resolve_target(mount, cwd)
    selector = mount.selector
    match mount.mountType:
        case MountType.BIND:
            run_mount = RunMount(target=target, source=selector, readonly=mount.readonly)
            output = mount.output if mount.output in used_outputs and not mount.readonly else None
            return PlannedMount(run_mount, source, output)
        case MountType.TMPFS:
            size = mount.tmpfs.size if mount.tmpfs is not None else 0
            run_mount = RunMount(
                kind=MountKind.TMPFS, target=target, size_bytes=size, readonly=False
            )
        case MountType.CACHE if mount.cache is not None:
            run_mount = RunMount(
                kind=MountKind.CACHE,
                target=target,
                source=selector,
                readonly=mount.readonly,
                id=mount.cache.ID,
                sharing=SHARING_MODES[min(max(mount.cache.sharing, 0), 2)],
            )
        case MountType.SECRET if mount.secret is not None:
            run_mount = _make_secret_mount(MountKind.SECRET, target, mount.secret)
        case MountType.SSH if mount.ssh is not None:
            run_mount = _make_secret_mount(MountKind.SSH, target, mount.ssh)
        case _:
            raise BadDefinition(f"mount of {target}")
    return PlannedMount(run_mount, source)


def _make_secret_mount(kind: MountKind, target: str, options: SecretMountOptions) -> RunMount:
    """Build the mount of a secret or an ssh agent from its LLB options."""
    return RunMount(
        kind=kind,
        target=target,
        id=options.ID,
        uid=options.uid,
        gid=options.gid,
        mode=options.mode or None,
        required=not options.optional,
    )
