"""Fetching a source: its refs, or the files of one of them, with its submodules.

    SCRATCH/home      key (0600), config            SCRATCH/tree     the files, .git removed
    ROOT/builds/known_hosts                         host keys, trusted on first use

The hub resolves and checks each host (addresses.py) and pins git to the checked address (curl's
resolve list, ssh's HostName). Redirects are not followed. The same applies to each submodule.
Nothing in the tree is executed.
"""

import os
import shutil
from pathlib import Path

from msgspec import Struct

from sampan.errors import InvalidArgument
from sampan.hub.automation.addresses import AddressGuard
from sampan.hub.automation.builds.remotes import BadSourceUrl, GitRemote, parse_remote
from sampan.hub.automation.builds.rules import SourceRef
from sampan.lib.concurrency.workers import Workers
from sampan.lib.git import Git, GitFailed
from sampan.lib.structs import BaseComponent
from sampan.lib.web.url_secrets import redact_credentials

_NO_SHALLOW_MESSAGE = "does not support shallow"
_MAX_REFS = 20_000
CONFIG_FILE = "config"
# Repositories in an allowed directory are only read, so their ownership does not matter.
_SAFE_DIRECTORY_CONFIG = "[safe]\n\tdirectory = *\n"
SSH_PORT = 22
IDLE_TIMEOUT_S = 60  # git server inactivity timeout, after which a build frees its slot
_MAX_SUBMODULE_DEPTH = 4  # levels of nesting
_MAX_SUBMODULES = 50


class RefNotFound(InvalidArgument):
    def __init__(self, ref: SourceRef) -> None:
        super().__init__(f"the source has no {ref.kind} {ref.name}")


class CheckedOutTree(Struct, frozen=True):
    path: Path
    commit: str


class Checkout(BaseComponent, kw_only=True):
    """Runs git for builds and polling. ssh adds new host keys to the file `known_hosts`."""

    guard: AddressGuard
    directories: tuple[Path, ...]
    known_hosts: Path
    workers: Workers

    async def list_refs(self, remote: GitRemote, scratch: Path, *, key: str) -> dict[str, str]:
        """Return the commit of every branch and tag, by full ref name.

        Annotated tags are peeled. Names over 255 characters, and lines after the first `_MAX_REFS`,
        are ignored. Raises GitFailed, AddressNotAllowed or HostNotResolved.
        """
        git = await self._make_git(remote, scratch, scratch, key)
        output = await git.run("ls-remote", "--heads", "--tags", "--", remote.url)
        refs: dict[str, str] = {}
        for line in output.splitlines()[:_MAX_REFS]:
            commit, _, name = line.partition("\t")
            peeled = name.removesuffix("^{}")  # an annotated tag's commit comes after the tag
            if len(peeled) <= 255:
                refs[peeled] = commit
        return refs

    async def check_out(
        self, remote: GitRemote, ref: SourceRef, scratch: Path, *, key: str
    ) -> CheckedOutTree:
        """Check out `ref` and its submodules under `scratch`, without .git directories.

        Raises GitFailed, RefNotFound, AddressNotAllowed or HostNotResolved, and InvalidArgument for
        a bad submodule URL or too many submodules.
        """
        tree = scratch / "tree"
        await self.workers.run(tree.mkdir)
        git = await self._make_git(remote, tree, scratch, key)
        await git.run("init", "--quiet")
        await git.run("remote", "add", "--", "origin", remote.url)
        try:
            await _run_shallow(
                git, "fetch", "--quiet", "--no-tags", trailing_args=("origin", ref.qualified_name)
            )
        except GitFailed as error:
            if "couldn't find remote ref" in error.message:
                raise RefNotFound(ref) from error
            raise
        await git.run("checkout", "--quiet", "--force", "--detach", "FETCH_HEAD")
        commit = (await git.run("rev-parse", "HEAD")).strip()
        await self._fetch_submodules(remote, tree, scratch, key, depth=0)
        await self.workers.run(_remove_git_directories, tree)
        return CheckedOutTree(tree, commit)

    async def _make_git(self, remote: GitRemote, directory: Path, scratch: Path, key: str) -> Git:
        """Return a git runner that can reach only this remote, and write its home in `scratch`.

        Raises AddressNotAllowed or HostNotResolved.
        """
        home = scratch / "home"
        await self.workers.run(_prepare_home, home, key)
        settings = ["http.followRedirects=false", "http.proxy="]
        settings += ["http.lowSpeedLimit=1", f"http.lowSpeedTime={IDLE_TIMEOUT_S}"]
        if remote.scheme == "file":
            config = str(home / CONFIG_FILE)
            return Git(
                directory, home=home, protocols=("file",), settings=settings, config_file=config
            )
        address = await self.guard.resolve_permitted(remote.host, remote.port)
        settings.append(f"http.curloptResolve={remote.host}:{remote.port}:{_bracket_ipv6(address)}")
        return Git(
            directory,
            home=home,
            protocols=(remote.scheme,),
            settings=settings,
            ssh_command=self._make_ssh_command(remote, address, home if key else None),
        )

    def _make_ssh_command(self, remote: GitRemote, address: str, home: Path | None) -> str:
        """Build git's ssh command line, pinned to `address`, with the key in `home` if given."""
        args = [
            *("ssh", "-F", "/dev/null", "-oBatchMode=yes", "-oStrictHostKeyChecking=accept-new"),
            *(f"-oUserKnownHostsFile={self.known_hosts}", f"-oHostName={address}"),
            *(
                f"-oHostKeyAlias={_format_host_key_alias(remote)}",
                "-oConnectTimeout=20",
                "-oForwardAgent=no",
            ),
            *("-oIdentityAgent=none", f"-oServerAliveInterval={IDLE_TIMEOUT_S // 3}"),
        ]
        if home is not None:
            args += [f"-i{home / 'key'}", "-oIdentitiesOnly=yes"]
        return " ".join("'" + arg.replace("'", "'\\''") + "'" for arg in args)

    async def _fetch_submodules(
        self, parent: GitRemote, tree: Path, scratch: Path, key: str, *, depth: int
    ) -> None:
        """Check out the submodules of `tree` recursively, if it has any.

        Only a submodule with the parent's scheme and host gets `key`. Raises InvalidArgument if
        there are too many or they nest too deeply, and BadSourceUrl for a URL that is not allowed.
        """
        if not (tree / ".gitmodules").is_file():
            return
        local_git = Git(tree, home=scratch / "home", protocols=())
        await local_git.run("submodule", "--quiet", "init")
        output = await local_git.run("config", "--get-regexp", r"^submodule\..*\.url$")
        entries = [line.partition(" ") for line in output.splitlines()]
        if depth >= _MAX_SUBMODULE_DEPTH or len(entries) > _MAX_SUBMODULES:
            raise InvalidArgument("too many submodules, or submodules are nested too deeply")
        for setting, _, url in entries:
            name = setting.removeprefix("submodule.").removesuffix(".url")
            path = await local_git.run("config", "-f", ".gitmodules", f"submodule.{name}.path")
            remote = self._parse_submodule(url)
            # The deploy key belongs to the source and must not be offered to another host.
            submodule_key = (
                key if (remote.scheme, remote.host) == (parent.scheme, parent.host) else ""
            )
            git = await self._make_git(remote, tree, scratch, submodule_key)
            relative_path = path.removesuffix("\n")
            # Make git use the validated URL, and update only this submodule: a path such as `?`
            # would otherwise match submodules that have not been validated.
            await local_git.run("config", "--replace-all", setting, remote.url)
            pathspec = ("--", f":(literal){relative_path}")
            await _run_shallow(git, "submodule", "--quiet", "update", trailing_args=pathspec)
            await self._fetch_submodules(
                remote, tree / relative_path, scratch, key, depth=depth + 1
            )

    def _parse_submodule(self, url: str) -> GitRemote:
        """Parse a submodule's URL. Raises BadSourceUrl, with credentials redacted."""
        try:
            return parse_remote(url, self.directories)
        except BadSourceUrl as error:
            redacted = redact_credentials(url)
            raise BadSourceUrl(f"submodule {redacted}: {error.message}") from error


async def _run_shallow(git: Git, *arguments: str, trailing_args: tuple[str, ...]) -> None:
    """Run a git command with `--depth 1`, retrying without it if the server does not support it."""
    try:
        await git.run(*arguments, "--depth", "1", *trailing_args)
    except GitFailed as error:
        if _NO_SHALLOW_MESSAGE not in error.message:
            raise
        await git.run(*arguments, *trailing_args)


def _format_host_key_alias(remote: GitRemote) -> str:
    """Return the server's name as in known_hosts: "host" for port 22, otherwise "[host]:port"."""
    return remote.host if remote.port == SSH_PORT else f"[{remote.host}]:{remote.port}"


def _bracket_ipv6(address: str) -> str:
    """Put an IPv6 address in brackets; return any other address unchanged."""
    return f"[{address}]" if ":" in address else address


def _prepare_home(home: Path, key: str) -> None:
    """Create git's home directory with its configuration, and replace its SSH key.

    An empty `key` removes the previous key.
    """
    home.mkdir(exist_ok=True, mode=0o700)
    (home / CONFIG_FILE).write_text(_SAFE_DIRECTORY_CONFIG)
    path = home / "key"
    path.unlink(missing_ok=True)
    if key:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        with os.fdopen(descriptor, "w") as out:
            out.write(key)


def _remove_git_directories(tree: Path) -> None:
    """Delete every `.git` directory and `.git` file in the tree."""
    for directory, names, files in os.walk(tree):
        if ".git" in names:
            shutil.rmtree(Path(directory, ".git"))
            names.remove(".git")
        if ".git" in files:  # a submodule's gitfile, which points to its repository
            Path(directory, ".git").unlink()
