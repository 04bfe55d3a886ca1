"""RUN, CMD, ENTRYPOINT, SHELL, HEALTHCHECK: programs that run at build time or later."""

from msgspec.structs import replace

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.lexer import Heredoc
from sampan.builder.dockerfile.run_mounts import MountKind, resolve_mount
from sampan.builder.entitlements import DEVICE, EntitlementNotGranted, check_step
from sampan.builder.executor import StepOverrides
from sampan.builder.graph import Vertex
from sampan.builder.lower.stage import (
    HOSTNAME_ARGUMENT,
    Lowering,
    SourceResolver,
    format_go_list,
    quote_like_go,
    resolve_path,
)
from sampan.builder.ops.exec import Program, RunOp
from sampan.builder.step_mounts import PlannedMount
from sampan.errors import InvalidArgument, Unsupported
from sampan.lib.go.goduration import format_duration
from sampan.oci.image_config import HealthSpec

_SCRIPT_DIR = "/dev/pipes"  # the same path as in BuildKit


def lower_run(
    lowering: Lowering, instruction: kinds.RunInstruction, resolve_source: SourceResolver
) -> None:
    """Add a RUN step to the stage; `resolve_source` finds the sources of its mounts.

    The history entry begins with the build arguments, as `|N name=value ...`. Raises
    EntitlementNotGranted, Unsupported, and InvalidArgument for an invalid mount or no command.
    """
    insecure = _check_entitlements(lowering, instruction)
    mounts, sources = _plan_mounts(lowering, instruction, resolve_source)
    argv = _make_argv(lowering, instruction)
    script = _find_script(instruction)
    history_command = (
        tuple(argv) if script is None else (f"<<{script.name}\n{script.body}{script.name}",)
    )
    if arguments := sorted(lowering.scope.values.items()):
        assignments = [f"{name}={value}" for name, value in arguments]
        history_command = (f"|{len(assignments)}", *assignments, *history_command)
    program = Program(
        argv=tuple(argv),
        script="" if script is None else script.body,
        env=lowering.variables(),
        unkeyed_env=lowering.scope.list_proxies(),
        cwd=lowering.config.WorkingDir or "/",
        user=lowering.config.User,
        network_mode=lowering.tools.network_mode,
        hostname=lowering.tools.hostname,
        keyed_hostname=lowering.scope.globals.build_args.get(HOSTNAME_ARGUMENT) or "",
        network="" if instruction.network == "default" else instruction.network,
        mounts=mounts,
        overrides=StepOverrides(privileged=True) if insecure else None,
        keyed_overrides={"security": "insecure"} if insecure else {},
    )
    lowering.add_step(
        RunOp(program, lowering.make_record(*history_command), lowering.tools), *sources
    )


def _check_entitlements(lowering: Lowering, instruction: kinds.RunInstruction) -> bool:
    """Check the step's entitlements, and return whether it is privileged.

    `--network=host` needs none if the whole build uses the host network. Raises
    EntitlementNotGranted; `--device` always fails, with Unsupported if it was granted.
    """
    tools = lowering.tools
    insecure = instruction.security == "insecure"
    wants_host = instruction.network == "host" and tools.network_mode != "host"
    check_step(tools.entitlements, host_network=wants_host, insecure=insecure)
    if instruction.devices:
        if any(entitlement.partition("=")[0] == DEVICE for entitlement in tools.entitlements):
            raise Unsupported("RUN --device is not supported by this engine")
        raise EntitlementNotGranted(DEVICE)
    return insecure


def _plan_mounts(
    lowering: Lowering, instruction: kinds.RunInstruction, resolve_source: SourceResolver
) -> tuple[tuple[PlannedMount, ...], tuple[Vertex, ...]]:
    """Return a RUN's mounts and the vertices that they read, which follow the state as inputs.

    Targets are resolved against WORKDIR; an SSH target defaults to /run/buildkit/ssh_agent.N.
    Raises BadMount, and InvalidArgument for the target "/".
    """
    planned: list[PlannedMount] = []
    sources: list[Vertex] = []
    agent_count = 0
    for fields in instruction.mounts:
        mount = resolve_mount(fields, lowering.expand)
        if mount.kind is MountKind.SSH:
            target = mount.target or f"/run/buildkit/ssh_agent.{agent_count}"
            mount = replace(mount, target=target)
            agent_count = agent_count + 1
        if mount.target:
            target = resolve_path(lowering.config.WorkingDir, mount.target)
            if target == "/":
                raise InvalidArgument(f'invalid mount target "{mount.target}"')
            mount = replace(mount, target=target)
        input_index = 0
        if mount.kind is MountKind.BIND or (mount.kind is MountKind.CACHE and mount.source_name):
            sources.append(resolve_source(mount.source_name))
            input_index = len(sources)
        planned.append(PlannedMount(mount, input_index))
    return tuple(planned), tuple(sources)


def _make_argv(lowering: Lowering, instruction: kinds.RunInstruction) -> list[str]:
    """Return a RUN's arguments; `RUN []` falls back to CMD, and raises InvalidArgument without.

    A lone heredoc with `#!` runs as a file in /dev/pipes, and one without is the shell's command.
    Other heredocs are appended to the command text.
    """
    if not instruction.heredocs:
        argv = instruction.command.argv(lowering.shell) or lowering.config.Cmd  # `RUN []`
        if not argv:
            raise InvalidArgument("no command specified")
        return list(argv)
    script = _find_script(instruction)
    if script is not None:
        return [f"{_SCRIPT_DIR}/{script.name.replace('/', '_')}"]
    text = instruction.command.words[0]
    first = instruction.heredocs[0]
    if len(instruction.heredocs) == 1 and text.split() == first.word.split():
        return [*lowering.shell, first.body]
    bodies = "".join(f"\n{heredoc.body}{heredoc.name}" for heredoc in instruction.heredocs)
    return [*lowering.shell, text + bodies]


def _find_script(instruction: kinds.RunInstruction) -> Heredoc | None:
    """Return the RUN's lone here-document if it begins with `#!`, else None."""
    if (
        len(instruction.heredocs) != 1
        or instruction.command.words[0].split() != instruction.heredocs[0].word.split()
    ):
        return None
    heredoc = instruction.heredocs[0]
    return heredoc if heredoc.body.startswith("#!") else None


def lower_cmd(lowering: Lowering, instruction: kinds.Cmd) -> None:
    """Add a CMD step to the stage, setting the default command in the image config.

    Shell form is wrapped in the stage's shell. Sets `is_cmd_set`, so a later ENTRYPOINT retains it.
    """
    argv = _make_stored_argv(lowering, instruction.command)
    lowering.is_cmd_set = True
    lowering.add_config_step(f"CMD {format_go_list(argv or [])}", Cmd=argv)


def lower_entrypoint(lowering: Lowering, instruction: kinds.Entrypoint) -> None:
    """Add the vertex of an ENTRYPOINT, and drop a CMD that came from the base image."""
    argv = _make_stored_argv(lowering, instruction.command)
    if not lowering.is_cmd_set:
        lowering.update_config(Cmd=None)
    lowering.add_config_step(f"ENTRYPOINT {format_go_list(argv or [])}", Entrypoint=argv)


def _make_stored_argv(lowering: Lowering, command: kinds.ProgramLine) -> list[str] | None:
    """Return the argv that the config stores for CMD or ENTRYPOINT; None if it has no words."""
    return command.argv(lowering.shell) if command.words else None


def lower_shell(lowering: Lowering, instruction: kinds.Shell) -> None:
    """Add a SHELL step to the stage, setting the shell in the image config."""
    words = [lowering.expand(word) for word in instruction.words]
    lowering.add_config_step(f"SHELL [{' '.join(words)}]", Shell=words)


def lower_healthcheck(lowering: Lowering, instruction: kinds.HealthCheck) -> None:
    """Add a HEALTHCHECK step to the stage, setting the check in the image config.

    The step emits a notice if it overrides a check other than NONE.
    """
    previous = lowering.config.Healthcheck
    notice = ""
    if previous is not None and previous.Test and previous.Test[0] != "NONE":
        notice = f"Note: overriding previous HEALTHCHECK: [{' '.join(previous.Test)}]\n"
    spec = make_health_spec(instruction)
    lowering.add_config_step(f"HEALTHCHECK {_format_health(spec)}", notice=notice, Healthcheck=spec)


def _format_health(spec: HealthSpec) -> str:
    """Format a health check as Go's %q does, which is the form in histories."""
    durations = (spec.Interval, spec.Timeout, spec.StartPeriod, spec.StartInterval)
    times = " ".join(quote_like_go(format_duration(duration)) for duration in durations)
    retries = chr(spec.Retries)
    retries_literal = retries if 0x20 <= spec.Retries < 0x7F else f"\\x{spec.Retries:02x}"
    return f"&{{{format_go_list(spec.Test or [])} {times} '{retries_literal}'}}"


def make_health_spec(instruction: kinds.HealthCheck) -> HealthSpec:
    """Convert a HEALTHCHECK to a HealthSpec, whose test begins with NONE, CMD or CMD-SHELL."""
    command = instruction.command
    if command is None:
        test = ["NONE"]
    else:
        test = ["CMD-SHELL" if command.shell_form else "CMD", *command.words]
    return HealthSpec(
        Test=test,
        Interval=instruction.interval_ns,
        Timeout=instruction.timeout_ns,
        StartPeriod=instruction.start_period_ns,
        StartInterval=instruction.start_interval_ns,
        Retries=instruction.retries,
    )
