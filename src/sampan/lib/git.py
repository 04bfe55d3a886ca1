"""Run `git` on untrusted repositories.

Git runs without external configuration, hooks or prompts, with only the allowed protocols, and with
arguments passed as a list. It gets credentials and SSH keys only from the caller. Each call has its
own process group, which is killed on cancellation. Repository content is never executed.
"""

import asyncio
import os
import re
import shlex
import signal
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from sampan.errors import Unavailable, Unsupported
from sampan.lib import dependencies
from sampan.lib.concurrency.cleanup import run_shielded
from sampan.lib.web.url_secrets import redact_credentials

NETWORK_PROTOCOLS = ("http", "https", "git", "ssh")
# Ignore the SSH keys and configuration of the daemon's user, except for known hosts.
_SSH = "ssh -F /dev/null -oBatchMode=yes -oIdentityFile=none -oStrictHostKeyChecking=accept-new"
_SETTINGS = (
    *("core.hooksPath=/dev/null", "core.fsmonitor=false", "core.autocrlf=false"),
    *("credential.helper=", "protocol.allow=never", "init.defaultBranch=main"),
    *("advice.detachedHead=false", "gc.auto=0"),
)
_INHERITED_ENV = re.compile(
    r"(?i)(?:https?|all|no)_proxy|SSL_CERT_(?:FILE|DIR)|GIT_SSL_CAINFO|PATH"
)
_MAX_STDERR_BYTES = 4096


class GitNotInstalled(Unsupported):
    def __init__(self) -> None:
        super().__init__(
            "this needs the git program, which is not installed", hint=dependencies.GIT.hint()
        )


class GitFailed(Unavailable):
    def __init__(self, stderr: str) -> None:
        super().__init__(stderr)


class Git:
    """Runs git in `directory`, with `home` as the user's home. `settings` are `name=value`.

    `config_file` is for settings that the other end of a local fetch needs too, and for secrets,
    since everybody can see arguments. `agent` is the socket of an ssh agent.
    """

    def __init__(
        self,
        directory: Path,
        *,
        home: Path,
        protocols: Sequence[str] = NETWORK_PROTOCOLS,
        settings: Sequence[str] = (),
        ssh_command: str = "",
        config_file: str = "/dev/null",
        agent: Path | None = None,
    ) -> None:
        self._directory = directory
        allowed = [f"protocol.{name}.allow=always" for name in protocols]
        ssh = ssh_command or _make_ssh_command(home)
        all_settings = [*_SETTINGS, f"core.sshCommand={ssh}", *allowed, *settings]
        self._settings = [arg for setting in all_settings for arg in ("-c", setting)]
        self._environment = _make_environment(home, protocols, config_file)
        if agent is not None:
            self._environment["SSH_AUTH_SOCK"] = str(agent)

    async def run(self, *arguments: str) -> str:
        """Run a git command and return its stdout.

        Raises GitNotInstalled, or GitFailed with the last 4 KiB of stderr, with credentials
        redacted.
        """
        try:
            process = await asyncio.create_subprocess_exec(
                "git",
                *self._settings,
                *arguments,
                cwd=self._directory,
                env=self._environment,
                stdin=DEVNULL,
                stdout=PIPE,
                stderr=PIPE,
                start_new_session=True,
            )
        except FileNotFoundError as error:
            raise GitNotInstalled from error
        try:
            output, stderr = await process.communicate()
        except BaseException:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            await run_shielded(process.wait, what="git of somebody cancelled")
            raise
        if process.returncode:
            reason = stderr[-_MAX_STDERR_BYTES:].decode("utf-8", "replace").strip()
            raise GitFailed(redact_credentials(reason) or f"git {arguments[0]} failed")
        return output.decode("utf-8", "replace")


def _make_ssh_command(home: Path) -> str:
    """Return the ssh command for git, which records new hosts only in `home`."""
    known_hosts = f'"{home}/known_hosts" ~/.ssh/known_hosts'
    return f"{_SSH} {shlex.quote(f'-oUserKnownHostsFile={known_hosts}')}"


def _make_environment(home: Path, protocols: Sequence[str], config_file: str) -> dict[str, str]:
    """Build an environment for git without prompts or system config, for `protocols` only.

    Inherits only PATH and the proxy and CA variables, and sets the C locale.
    """
    return {
        **{name: value for name, value in os.environ.items() if _INHERITED_ENV.fullmatch(name)},
        "HOME": str(home),
        "LC_ALL": "C",
        "GIT_CONFIG_NOSYSTEM": "1",
        "GIT_CONFIG_GLOBAL": config_file,
        "GIT_TERMINAL_PROMPT": "0",
        "GIT_ASKPASS": "/bin/false",
        "GIT_ALLOW_PROTOCOL": ":".join(protocols),
    }
