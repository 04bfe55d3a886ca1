"""Commands that run in a container after its start and before its stop.

Commands that show container output also show hook output. Others show it only if a hook fails.
"""

from collections.abc import Callable, Iterator, Sequence

from sampan.compose.api import EngineApi, Json
from sampan.compose.apply.logs import read_lines
from sampan.compose.apply.translate import format_environment
from sampan.compose.model.attributes import LifecycleHook
from sampan.compose.plan.observe import ObservedContainer
from sampan.errors import SampanError

HookOutputHandler = Callable[[str, str], None]  # a container's id, and a line that its hook printed


def translate_hook(hook: LifecycleHook) -> Json:
    """Return the exec request that runs a hook."""
    return {
        "User": hook.user,
        "Privileged": hook.privileged,
        "WorkingDir": hook.working_dir,
        "Env": format_environment(hook.environment),
        "Cmd": list(hook.command or ()),
        "AttachStdout": True,
        "AttachStderr": True,
    }


def run_hooks(
    api: EngineApi,
    service: str,
    container: str,
    hooks: Sequence[LifecycleHook],
    on_output: HookOutputHandler | None = None,
) -> None:
    """Run hooks in the container in order; `on_output` gets each line.

    Raises SampanError at the first nonzero exit status. Without `on_output`, its message includes
    the hook's output.
    """
    for hook in hooks:
        lines: list[str] = []

        def read(chunks: Iterator[bytes], lines: list[str] = lines) -> None:
            for line in read_lines(chunks, framed=True):
                if on_output is None:
                    lines.append(line)
                else:
                    on_output(container, line)

        status = api.exec(container, translate_hook(hook), read)
        if status:
            output = "\n".join(lines).strip()
            raise SampanError(f"{service} hook exited with status {status}\n{output}".rstrip())


def stop_with_hooks(
    api: EngineApi,
    container: ObservedContainer,
    hooks: Sequence[LifecycleHook] = (),
    timeout_s: int | None = None,
    on_output: HookOutputHandler | None = None,
) -> None:
    """Run the hooks if the container is running, then stop it."""
    if container.is_running:
        run_hooks(api, container.service, container.id, hooks, on_output)
    api.stop_container(container.id, timeout_s)
