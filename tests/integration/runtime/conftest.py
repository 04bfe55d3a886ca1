"""A task service of its own for each test, with busybox as root file system."""

import asyncio
import os
import secrets
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import msgspec
import pytest

from integration.harness import eventually
from sampan.linux.cgroups import CgroupLayout, mount_missing_controllers
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.seccomp import load_default_profile, resolve_profile
from sampan.runtime.spec.spec_builder import (
    SpecInput,
    SpecNamespaces,
    build_spec,
    list_capabilities,
)
from sampan.runtime.task_spec import ContainerTaskSpec, ExecSpec, LogTarget
from sampan.runtime.tasks import TaskService
from sampan.wire.containers import HostSettings
from sampan.wire.stdcopy import Demultiplexer, Stream
from support.coroutines import pytest_pyfunc_call  # noqa: F401 - a hook

BUSYBOX = next(path for path in map(Path, ("/bin/busybox", "/usr/bin/busybox")) if path.exists())


@pytest.fixture(scope="session")
def layout():
    layout, _ = mount_missing_controllers(CgroupLayout.detect())
    return layout


@pytest.fixture(scope="session")
def rootfs(tmp_path_factory):
    root = tmp_path_factory.mktemp("rootfs")
    root.chmod(0o755)  # not only root runs something there
    for name in ("bin", "proc", "sys", "dev", "etc", "tmp", "root"):
        (root / name).mkdir()
    shutil.copy(BUSYBOX, root / "bin/busybox")
    subprocess.run([root / "bin/busybox", "--install", root / "bin"], check=True)  # hard links
    (root / "etc/passwd").write_text("root:x:0:0:root:/root:/bin/sh\nme:x:1000:1000::/:/bin/sh\n")
    (root / "etc/text").write_text("not a program\n")
    return root


class Bench:
    """Makes bundles and task services below one exec root."""

    def __init__(self, root, rootfs, layout):
        self.root = root
        self.layout = layout
        self.group = f"/sampan-test-{secrets.token_hex(4)}"
        self._rootfs = rootfs
        self._facts = HostLimits.detect(layout)
        self._specs = []
        self.service = TaskService(root, layout=layout)

    async def create(self, *args, **options):
        return await self.service.create(self.spec(*args, **options))

    async def launch(self, *args, **options):
        task = await self.create(*args, **options)
        await task.launch()
        return task

    async def attend(self, *args, **options):
        """Launch a container with a client that is attached from its beginning."""
        task = await self.create(*args, **options)
        stream = await attach(task)
        await task.launch()
        return task, stream

    async def play(self, script, **settings):
        """Return the output and the exit code of a shell script in a container."""
        task, stream = await self.attend("sh", "-c", script, host=HostSettings(**settings))
        data = b"".join(part for _, part in Demultiplexer().feed(await rest_of(stream)))
        return data.decode(), (await finish(task)).code

    async def restart(self, *tasks):
        """Let go of the tasks, and replace the service as a new daemon would."""
        for task in tasks:
            await task.detach()
        await self.service.close()
        self.service = TaskService(self.root, layout=self.layout)
        await self.service.start()

    async def adopt(self, spec):
        return await asyncio.wait_for(self.service.adopt(spec), 60)

    def spec(self, *args, host=None, log=True, **options):
        name = secrets.token_hex(8)
        state_dir = self.root / "tasks" / name
        bundle = state_dir / "bundle"
        bundle.mkdir(parents=True)
        settings = host or HostSettings()
        wanted = SpecInput(
            host=settings,
            args=args,
            env=("PATH=/bin", "TERM=xterm"),
            rootfs=str(self._rootfs),
            host_limits=self._facts,
            cgroup_path=f"{self.group}/{name}",
            hostname="box",
            terminal=bool(options.get("terminal")),
            seccomp=None if settings.Privileged else self._profile(settings),
            namespaces=SpecNamespaces(),
        )
        (bundle / "config.json").write_bytes(msgspec.json.encode(build_spec(wanted)))
        spec = ContainerTaskSpec(
            id=name,
            bundle=bundle,
            state_dir=state_dir,
            cgroup_path=wanted.cgroup_path,
            log=LogTarget(path=self.root / f"{name}.log") if log else None,
            **options,
        )
        self._specs.append(spec)
        return spec

    def _profile(self, settings):
        return resolve_profile(
            load_default_profile(),
            machine=self._facts.machine,
            capabilities=list_capabilities(settings, self._facts),
            kernel=self._facts.kernel,
        )

    def log(self, spec):
        return [msgspec.json.decode(row) for row in spec.log.path.read_bytes().splitlines()]

    async def sweep(self):
        await self.service.close()
        for spec in self._specs:
            await self.service.discard(spec)


@pytest.fixture
def bench(tmp_path, rootfs, layout):
    made = Bench(tmp_path, rootfs, layout)
    asyncio.run(made.service.start())
    yield made
    asyncio.run(made.sweep())
    layout.remove(made.group)
    # monitors end by themselves, a moment after their task is deleted
    eventually(lambda: not any(_is_below(pid / "cwd", tmp_path) for pid in Path("/proc").iterdir()))


def _is_below(link, folder):
    with suppress(OSError):
        return link.readlink().is_relative_to(folder)


async def attach(task):
    return await task.attach(stdin=True, stdout=True, stderr=True)


def exec_of(name, *args, uid=0, **options):
    process = {"cwd": "/", "env": ["PATH=/bin"], "user": {"uid": uid, "gid": 0}, "args": args}
    return ExecSpec(id=name, process=process, **options)


def output(data, stream=Stream.STDOUT):
    return b"".join(part for kind, part in Demultiplexer().feed(data) if kind is stream)


async def rest_of(stream):
    """What is still to come, to the end; then lets go."""
    received = bytearray()
    while part := await stream.read():
        received += part
    await stream.aclose()
    return bytes(received)


async def converse(task, text):
    """Attach to a task, write to it, and return all that it prints until it ends."""
    stream = await attach(task)
    await stream.write(text)
    return output(await rest_of(stream))


async def finish(task):
    status = await asyncio.wait_for(task.wait(), 60)
    await task.delete()
    return status


async def kill(task):
    await task.kill(signal.SIGKILL)
    assert (await finish(task)).code == 137


def signal_monitor(task, number):
    parent = Path(f"/proc/{task.pid}/stat").read_text().rpartition(")")[2].split()[1]
    os.kill(int(parent), number)


def children_of(pid):
    return [int(child) for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]
