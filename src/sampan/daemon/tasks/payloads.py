"""Task secrets and configs as in-memory files, bind-mounted read-only into their containers.

    <exec-root>/payloads/            a dedicated tmpfs, mode 0700
        <task id>/0, 1, 2 ...        in the order of the task's references
        <task id>/signals            signals to send after the files were replaced

The tmpfs is mounted for the first payload and unmounted when the daemon stops. Running containers
keep their files, and other containers get new files at start. Payloads never reach a disk, except
through swap.
"""

import base64
import binascii
import os
import posixpath
import shutil
from collections.abc import Iterable, Sequence
from functools import partial
from pathlib import Path

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.linux.idmap import IdMap
from sampan.linux.mounts import KernelMount, list_mounts_below, mount_one, unmount
from sampan.swarm.agent.container_spec import MountedFile, expand_environment, get_container_spec
from sampan.swarm.agent.dependencies import Dependencies
from sampan.swarm.agent.executor import DependencyNotReady
from sampan.swarm.agent.templates import GOLANG, TemplateExpander
from sampan.swarm.model import Config, Secret, Task
from sampan.wire.services import FileTarget

DEFAULT_MODE = 0o444
SECRETS_DIR = "/run/secrets"
SIGNALS_FILE = "signals"


class PayloadMissing(DependencyNotReady):
    def __init__(self, kind: str, name: str) -> None:
        super().__init__(f"{kind} {name} isn't on this node yet")


class Payload(Struct, frozen=True):
    """One secret or config file of a task.

    `target` is its path in the container. `signal` is sent to the container when the content
    changes.
    """

    target: str
    content: bytes
    uid: int
    gid: int
    mode: int
    signal: str = ""


def render_payloads(
    task: Task, dependencies: Dependencies, expander: TemplateExpander
) -> list[Payload]:
    """Return the task's secrets and configs with templates expanded.

    Raises PayloadMissing, TemplateNotExpanded or InvalidArgument.
    """
    return _PayloadRenderer(task, dependencies, expander).render_all()


class _PayloadRenderer:
    def __init__(self, task: Task, dependencies: Dependencies, expander: TemplateExpander) -> None:
        self._task = task
        self._dependencies = dependencies
        self._expander = expander
        container = get_container_spec(task)
        secrets = container.Secrets or ()
        configs = container.Configs or ()
        self._files = {  # by kind: the target, id and name of those that are mounted as files
            "secret": [
                (secret.File, secret.SecretID, secret.SecretName)
                for secret in secrets
                if secret.File
            ],
            "config": [
                (config.File, config.ConfigID, config.ConfigName)
                for config in configs
                if config.File
            ],
        }

    def render_all(self) -> list[Payload]:
        return [self._render(kind, *file) for kind, files in self._files.items() for file in files]

    def _render(self, kind: str, file: FileTarget, identifier: str, name: str) -> Payload:
        """Return one file's payload; the defaults are owner 0:0 and mode 0444.

        A relative target is under /run/secrets for a secret, and under / for a config.
        """
        item = self._get(kind, identifier, name)
        return Payload(
            target=posixpath.join(SECRETS_DIR if kind == "secret" else "/", file.Name),
            content=self._render_content(item, kind),
            uid=_parse_id(file.UID, f"{kind} uid"),
            gid=_parse_id(file.GID, f"{kind} gid"),
            mode=file.Mode & 0o7777 if file.Mode else DEFAULT_MODE,
            signal=item.signal,
        )

    def _render_content(self, item: Secret | Config, kind: str) -> bytes:
        """Decode a secret's or config's data, and expand it if it is a template.

        A template can read the task's environment, secrets and configs. Raises InvalidArgument for
        bad base64 or a template driver other than `golang`.
        """
        data = _decode_base64(item.spec.Data)
        templating = item.spec.Templating
        if templating is None or not templating.Name:
            return data
        if templating.Name != GOLANG:
            raise InvalidArgument(f"unrecognized template type: {templating.Name}")
        entries = expand_environment(self._task, self._expander) or ()
        env = dict(entry.partition("=")[::2] for entry in entries)
        text = self._expander.expand_payload(
            data.decode("utf-8", "surrogateescape"),
            kind,
            env=env,
            secret=partial(self._read_by_target, "secret"),
            config=partial(self._read_by_target, "config"),
        )
        return text.encode("utf-8", "surrogateescape")

    def _get(self, kind: str, identifier: str, name: str) -> Secret | Config:
        """Return the secret or config, or raise PayloadMissing if it has not arrived."""
        if (file := self._dependencies.find_file(identifier)) is None:
            raise PayloadMissing(kind, name)
        return file

    def _read_by_target(self, kind: str, target: str) -> str | None:
        """Return the text of the task's secret or config with this target file name, or None."""
        for file, identifier, name in self._files[kind]:
            if file.Name == target:
                data = _decode_base64(self._get(kind, identifier, name).spec.Data)
                return data.decode("utf-8", "surrogateescape")
        return None


class PayloadFiles:
    """The files of all tasks' secrets and configs. All methods block."""

    def __init__(self, root: Path, ids: IdMap | None = None) -> None:
        """`ids` maps the owners of files into the containers' user namespace."""
        self._root = root
        self._ids = ids

    def write(self, task_id: str, payloads: Sequence[Payload]) -> list[MountedFile]:
        """Write the task's files, replacing earlier ones, and return their mounts in order.

        Mounts the tmpfs first if necessary. Does nothing without payloads.
        """
        if not payloads:
            return []
        self._ensure_mounted()
        directory = self._root / task_id
        directory.mkdir(exist_ok=True)
        return [
            MountedFile(
                host_path=_write_payload(directory / str(index), payload, self._ids),
                target=payload.target,
            )
            for index, payload in enumerate(payloads)
        ]

    def save_signals(self, task_id: str, signals: Iterable[str]) -> None:
        """Record the signals that the container has yet to get, in case the daemon is killed."""
        (self._root / task_id / SIGNALS_FILE).write_text("\n".join(signals))

    def load_signals(self, task_id: str) -> list[str]:
        """Return the names of the signals that `save_signals` recorded for a task; [] if none."""
        try:
            return (self._root / task_id / SIGNALS_FILE).read_text().split()
        except FileNotFoundError:
            return []

    def remove(self, task_id: str) -> None:
        """Delete the task's files, ignoring errors."""
        shutil.rmtree(self._root / task_id, ignore_errors=True)

    def sweep(self, keep: frozenset[str]) -> None:
        """Remove the files of all tasks except `keep`."""
        if self._is_mounted():
            for directory in self._root.iterdir():
                if directory.name not in keep:
                    shutil.rmtree(directory, ignore_errors=True)

    def close(self) -> None:
        """Unmount the tmpfs. Running containers keep their files; others get new files at start."""
        if self._is_mounted():
            unmount(self._root, lazy=True)
            self._root.rmdir()

    def _is_mounted(self) -> bool:
        return os.path.realpath(self._root) in list_mounts_below(self._root)

    def _ensure_mounted(self) -> None:
        """Mount the tmpfs that holds the files, unless it is mounted already."""
        if self._is_mounted():
            return
        self._root.mkdir(parents=True, mode=0o700, exist_ok=True)
        options = ("nosuid", "nodev", "noexec", "mode=0700")
        mount_one(KernelMount("tmpfs", "tmpfs", options), self._root)


def _write_payload(path: Path, payload: Payload, ids: IdMap | None) -> str:
    """Replace a secret's or config's file, with its mode and remapped owner; return the path."""
    path.unlink(missing_ok=True)
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o400)
    with os.fdopen(descriptor, "wb") as out:
        out.write(payload.content)
        owner = (payload.uid, payload.gid)
        os.fchown(out.fileno(), *(ids.to_host(*owner) if ids else owner))
        os.fchmod(out.fileno(), payload.mode)
    return str(path)


def _parse_id(text: str, description: str) -> int:
    """Parse a uid or gid, "" giving 0; `description` names it in the error."""
    try:
        return int(text or 0)
    except ValueError as error:
        raise InvalidArgument(f"{description} {text!r} isn't a number") from error


def _decode_base64(data: str) -> bytes:
    """Decode strict base64. Raises InvalidArgument."""
    try:
        return base64.b64decode(data, validate=True)
    except binascii.Error as error:
        raise InvalidArgument("payload isn't base64") from error
