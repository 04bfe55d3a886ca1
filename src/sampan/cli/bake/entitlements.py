"""Entitlements that a bake file needs and `--allow` grants, as in buildx.

A bake file may come from a cloned repository. The user is therefore notified if it reads or writes
outside the current directory, or requests host networking, privileged steps or the SSH agent.
"""

from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

from sampan.cli.bake.targets import CWD_PREFIX, TARGET_PREFIX
from sampan.cli.building.sources import REMOTE_PREFIXES
from sampan.errors import InvalidArgument

FS_READ = "fs.read"
FS_WRITE = "fs.write"
_OCI_LAYOUT_PREFIX = "oci-layout://"
_PATHLESS_ENTITLEMENTS = (
    "network.host",
    "security.insecure",
    "device",
    "ssh",
    "buildx.local.delete",
)

Privilege = tuple[str, str]  # name, and a real path for file system access


def list_privileges(target: Mapping[str, Any]) -> Iterator[Privilege]:
    """Yield the entitlements that the target needs, including those granted by default.

    Besides the declared ones, these are `fs.read` for local contexts, the Dockerfile, secret files,
    caches and SSH keys, `fs.write` for output and cache destinations, and `ssh` for an agent.
    """
    yield from ((name.partition("=")[0], "") for name in target.get("entitlements", ()))
    context = target.get("context", "").removeprefix(CWD_PREFIX)
    sources = [context, *target.get("contexts", {}).values()]
    name = target.get("dockerfile", "")
    if name.startswith(CWD_PREFIX):
        sources.append(name)
    elif name and not context.startswith(REMOTE_PREFIXES):
        sources.append(str(Path(context, name)))
    paths = (source.removeprefix(CWD_PREFIX) for source in sources)
    reads = [
        path
        for path in paths
        if not path.startswith((TARGET_PREFIX, *REMOTE_PREFIXES)) and "://" not in path
    ]
    reads += [
        path.removeprefix(_OCI_LAYOUT_PREFIX)
        for path in sources
        if path.startswith(_OCI_LAYOUT_PREFIX)
    ]
    for secret in target.get("secret", ()):  # with an id alone, a file of that name is read
        reads += [] if "env" in secret else [secret.get("src") or secret.get("id", "")]
    reads += [cache.get("src", "") for cache in target.get("cache-from", ())]
    for agent in target.get("ssh", ()):
        reads += agent.get("paths") or []
        if not agent.get("paths"):
            yield "ssh", ""
    outputs = (*target.get("output", ()), *target.get("cache-to", ()))
    writes = [output["dest"] for output in outputs if output.get("dest", "-") != "-"]
    yield from ((FS_READ, _resolve(path)) for path in reads if path)
    yield from ((FS_WRITE, _resolve(path)) for path in writes)


def parse_grants(values: Iterable[str]) -> list[Privilege]:
    """Return the privileges that the values of `--allow` grant. Raises InvalidArgument.

    `fs=PATH` grants both read and write access, and the path `*` means the root directory.
    """
    grants = []
    for value in values:
        name, _, path = value.partition("=")
        if name in {"fs", FS_READ, FS_WRITE} and path:
            real = "/" if path == "*" else _resolve(path)
            grants += [(access, real) for access in (FS_READ, FS_WRITE) if name in {"fs", access}]
        elif name in _PATHLESS_ENTITLEMENTS:
            grants.append((name, ""))
        else:
            raise InvalidArgument(f'ERROR: unknown entitlement "{value}"')
    return grants


def list_missing_grants(needed: Iterable[Privilege], granted: Iterable[Privilege]) -> list[str]:
    """Return the `--allow` flags that would grant the needed privileges which aren't granted.

    The flags are sorted. Names must match exactly, and a granted path covers everything below it.
    """
    grants = list(granted)
    return sorted(
        f"--allow={name}={path}" if path else f"--allow={name}"
        for name, path in set(needed)
        if not any(name == other and Path(path).is_relative_to(root) for other, root in grants)
    )


def _resolve(path: str) -> str:
    """Return the absolute real path, after stripping a `cwd://` prefix."""
    return str(Path(path.removeprefix(CWD_PREFIX)).resolve())
