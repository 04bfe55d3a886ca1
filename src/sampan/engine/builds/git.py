"""Git repositories as sources of builds, fetched with the `git` program.

    init -> fetch --depth 1 REF -> checkout -> submodules -> (without .git) -> a plain directory

The repository is untrusted (see lib/git.py). Only network protocols are allowed, so a submodule
cannot refer to host files, and refs cannot be interpreted as options. The requested subdirectory
and its symlinks are resolved within the clone.

Credentials come from the URL or from the build's client (an SSH agent, credentials.py). Git reads
them from files outside the clone, so they never appear in arguments, messages or a retained `.git`.
"""

import os
import shlex
import shutil
from pathlib import Path
from urllib.parse import urlsplit

from sampan.builder.git_url import GitUrl, is_commit
from sampan.builder.secrets import ClientSecrets
from sampan.engine.builds.credentials import find_git_authorization
from sampan.errors import InvalidArgument, NotFound, Unavailable, Unsupported
from sampan.lib.concurrency.workers import Workers
from sampan.lib.git import Git, GitFailed
from sampan.lib.git import GitNotInstalled as ProgramMissing
from sampan.lib.ids import random_id
from sampan.lib.web.url_secrets import redact_credentials
from sampan.linux.beneath import resolve_beneath

_SHALLOW_ARGS = ("--depth", "1")
_BRANCH_PREFIX = "refs/heads/"
_MISSING_REF_ERROR = "couldn't find remote ref"
_NO_SHALLOW_ERROR = "does not support shallow"
_SSH_AGENT_ID = "default"
_TIMEOUT_SETTINGS = ("http.lowSpeedLimit=1", "http.lowSpeedTime=300")  # see remote.READ_TIMEOUT_S
_CREDENTIAL_FILE = "credentials"
_CONFIG_FILE = ".gitconfig"  # old git versions only find this name
# Best effort for submodules, as in BuildKit and GitHub's checkout action.
_SHARED_SCOPES = ("https://github.com/", "https://www.github.com/")


class BuildNeedsGit(Unsupported):
    def __init__(self) -> None:
        super().__init__(
            "git repositories as build sources need the git program, which is not installed on "
            "the engine's machine"
        )


class CloneFailed(Unavailable):
    def __init__(self, remote: str, output: str) -> None:
        super().__init__(redact_credentials(f"failed to fetch remote {remote}: {output}"))


class SshAgentMissing(NotFound):
    def __init__(self) -> None:
        super().__init__(
            f'no SSH key "{_SSH_AGENT_ID}" forwarded from the client',
            hint="to fetch a repository over SSH, forward your keys with `build --ssh default`",
        )


class SubdirMissing(InvalidArgument):
    def __init__(self, subdir: str) -> None:
        super().__init__(f"invalid subdir {subdir}: no such directory in the repository")


class GitClones:
    """Clones repositories into a build's scratch directory, which is removed after the build."""

    def __init__(self, scratch: Path, workers: Workers, client_secrets: ClientSecrets) -> None:
        self._scratch = scratch
        self._workers = workers
        self._client_secrets = client_secrets

    async def clone(self, url: GitUrl, *, keep_git_dir: bool = False, checksum: str = "") -> Path:
        """Check out the commit that `url` refers to, and return the requested directory.

        Submodules and commit times follow the URL's options, and its `keep_git_dir` overrides the
        argument. Raises InvalidArgument if the commit doesn't start with `checksum` or the URL's
        checksum. Also raises BuildNeedsGit, SshAgentMissing, CloneFailed and SubdirMissing.
        """
        git, repository, remote = await self._prepare(url.remote)
        await git.run("init", "--quiet")
        await git.run("remote", "add", "origin", remote)
        await self._fetch(git, url.commit or url.ref)
        commit = (await git.run("rev-parse", "HEAD")).strip()
        for expected in filter(None, (checksum, url.checksum)):
            if not commit.startswith(expected.lower()):
                raise InvalidArgument(f"expected checksum to match {expected}, got {commit}")
        if url.by_commit and url.ref not in {"", url.commit}:
            await git.run(
                "update-ref", f"{_BRANCH_PREFIX}{url.ref.removeprefix(_BRANCH_PREFIX)}", commit
            )
        if url.submodules and (repository / ".gitmodules").is_file():
            await git.run_shallow(
                "submodule", "--quiet", "update", "--init", "--recursive", trailing=()
            )
        time_s = int(await git.run("log", "-1", "--format=%ct")) if url.commit_times else None
        if url.keep_git_dir is not None:
            keep_git_dir = url.keep_git_dir
        return await self._workers.run(
            _finalize_checkout, repository, url.subdir, keep_git_dir, time_s
        )

    async def find_commit(self, url: GitUrl) -> str:
        """Resolve `url` to a commit without fetching files; a branch takes precedence over a tag.

        A commit in the URL is returned unchecked. Raises the same errors as `clone`.
        """
        if url.commit:
            return url.commit
        git, _, remote = await self._prepare(url.remote)
        ref = url.ref or "HEAD"
        output = await git.run("ls-remote", remote, ref, f"{ref}^{{}}")
        lines = (line.partition("\t") for line in output.splitlines())
        commits = {name: commit for commit, _, name in lines}
        tag = f"refs/tags/{ref.removeprefix('refs/tags/')}"
        names = (f"{_BRANCH_PREFIX}{ref}", f"{tag}^{{}}", tag, ref)
        commit = next((commits[name] for name in names if name in commits), None)
        if commit is None:
            raise CloneFailed(url.remote, f"{_MISSING_REF_ERROR} {ref}")
        return commit

    async def _prepare(self, remote: str) -> tuple["_Git", Path, str]:
        """Create a clone directory and credential files.

        Returns the git runner, the directory, and the URL without credentials. Raises
        SshAgentMissing.
        """
        home = self._scratch / f"git-{random_id()[:12]}"
        repository = home / "tree"
        agent = None
        await self._workers.run(repository.mkdir, parents=True)
        if _is_ssh(remote):
            agent = await self._client_secrets.ssh.open(_SSH_AGENT_ID)
            if agent is None:
                raise SshAgentMissing
        authorization = await find_git_authorization(self._client_secrets.secrets, remote)
        remote, credential_line = _split_credentials(remote)
        await self._workers.run(_write_credentials, home, remote, credential_line, authorization)
        program = Git(
            repository,
            home=home,
            settings=[
                f"credential.helper=store --file={shlex.quote(str(home / _CREDENTIAL_FILE))}",
                *_TIMEOUT_SETTINGS,
            ],
            config_file=str(home / _CONFIG_FILE),
            agent=agent,
        )
        return _Git(program, remote), repository, remote

    async def _fetch(self, git: "_Git", ref: str) -> None:
        """Fetch and check out `ref`, or HEAD; a branch takes precedence over a tag of its name.

        The fetch is shallow, but falls back to all branches if the server refuses a commit hash.
        Raises CloneFailed.
        """
        is_name = ref and not is_commit(ref) and not ref.startswith("refs/")
        names = [f"{_BRANCH_PREFIX}{ref}", ref] if is_name else [ref or "HEAD"]
        while names:
            try:
                await git.run_shallow(
                    "fetch", "--quiet", "--no-tags", trailing=("origin", names.pop(0))
                )
                ref = "FETCH_HEAD"
                break
            except CloneFailed as error:
                if is_commit(ref):
                    # A server may refuse to serve a commit by hash, so fetch all branches.
                    await git.run("fetch", "--quiet", "--tags", "origin", "+refs/heads/*:refs/x/*")
                elif not names or _MISSING_REF_ERROR not in error.message:
                    raise
        await git.run("checkout", "--quiet", "--force", "--detach", ref)


class _Git:
    """Runs git for one remote and converts its errors."""

    def __init__(self, program: Git, remote: str) -> None:
        self._git = program
        self._remote = remote

    async def run_shallow(self, *arguments: str, trailing: tuple[str, ...]) -> None:
        """Run git with depth 1, or without if the server can't do that (plain files over HTTP)."""
        try:
            await self.run(*arguments, *_SHALLOW_ARGS, *trailing)
        except CloneFailed as error:
            if _NO_SHALLOW_ERROR not in error.message:
                raise
            await self.run(*arguments, *trailing)

    async def run(self, *arguments: str) -> str:
        """Run git and return its stdout. Raises BuildNeedsGit, or CloneFailed with git's error."""
        try:
            return await self._git.run(*arguments)
        except ProgramMissing as error:
            raise BuildNeedsGit from error
        except GitFailed as error:
            raise CloneFailed(self._remote, error.message) from error


def _is_ssh(remote: str) -> bool:
    """Return whether the remote is an `ssh://` URL or has the form `user@host:path`."""
    return remote.startswith("ssh://") or ("://" not in remote and "@" in remote)


def _split_credentials(remote: str) -> tuple[str, str]:
    """Return the URL without credentials, and the line for git's credential store or ""."""
    parts = urlsplit(remote)
    user, separator, host = parts.netloc.rpartition("@")
    if parts.scheme not in {"http", "https"} or not separator:
        return remote, ""
    return parts._replace(netloc=host).geturl(), f"{parts.scheme}://{user}@{host}"


def _write_credentials(home: Path, remote: str, credential_line: str, authorization: str) -> None:
    """Write git's credential store and configuration into `home`, with mode 0600.

    The `authorization` header applies only to `remote`, or on GitHub to all repositories.
    """
    config = ""
    if authorization:
        scope = next((scope for scope in _SHARED_SCOPES if remote.startswith(scope)), remote)
        config = f"[http {_quote(scope)}]\n\textraHeader = "
        config += _quote(f"Authorization: {authorization}") + "\n"
    for name, text in (
        (_CREDENTIAL_FILE, f"{credential_line}\n" if credential_line else ""),
        (_CONFIG_FILE, config),
    ):
        (home / name).touch(mode=0o600)
        (home / name).write_text(text)


def _quote(text: str) -> str:
    """Quote a value for git's configuration files."""
    escaped = text.replace("\\", "\\\\").replace('"', '\\"')
    return f'"{escaped}"'


def _finalize_checkout(
    repository: Path, subdir: str, keep_git_dir: bool, time_s: int | None = None
) -> Path:
    """Remove `.git` unless retained, set file times to `time_s`, and return the path of `subdir`.

    Raises SubdirMissing.
    """
    if not keep_git_dir:
        for parent, names, files in os.walk(repository):
            if ".git" in names:
                shutil.rmtree(Path(parent, ".git"))
                names.remove(".git")
            if ".git" in files:  # a submodule's gitfile
                Path(parent, ".git").unlink()
    if time_s is not None:
        for parent, names, files in os.walk(repository, topdown=False):
            for name in (*files, *names, "."):
                os.utime(Path(parent, name), (time_s, time_s), follow_symlinks=False)
    directory = resolve_beneath(repository, subdir)
    if not directory.is_dir():
        raise SubdirMissing(subdir)
    return directory
