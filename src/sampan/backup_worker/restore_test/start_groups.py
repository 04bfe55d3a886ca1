"""Decide which containers a restore test starts together, and which failures are inconclusive.

A start group consists of the backup groups whose running containers share a network or
link to one another. This module does no I/O.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from ipaddress import ip_address

from msgspec import Struct

from sampan.backup_worker.model import BackupIndex, SavedGroup
from sampan.engine.containers.kinds import PROJECT_LABEL, SERVICE_LABEL, make_service_key
from sampan.engine.definitions.model import ContainerDefinition
from sampan.wire.extensions.labels import BACKUP_DUMP, COMPOSE_PREFIX, read_labels

_BUILTIN_NETWORKS = frozenset({"bridge", "default", "host", "none"})
_WORD = re.compile(r"\w(?:[\w.-]*\w)?")
_ADDRESS = re.compile(r"\b(?:\d{1,3}\.){3}\d{1,3}\b")
_URL_HOST = re.compile(r"https?://((?:[a-z0-9-]+\.)+[a-z]{2,})", re.IGNORECASE)
# Log messages are the only way in which programs report missing egress.
_NO_EGRESS_PATTERN = re.compile(
    r"network is unreachable|ENETUNREACH|EAI_AGAIN|ENOTFOUND|bad address '|no such host"
    r"|could not resolve|name or service not known|temporary failure in name resolution",
    re.IGNORECASE,
)


class CopyFailure(Struct, frozen=True):
    """Why a copy didn't become ready.

    `log_lines` is the tail of its log and health check output. `has_unroutable_traffic` means that
    the copy sent packets for which it had no route.
    """

    reason: str
    log_lines: list[str] = []
    has_unroutable_traffic: bool = False


def derive_service_key(container: ContainerDefinition) -> str:
    """Return the key that a container shares with its replicas and its replacements."""
    return make_service_key(container.Request.Labels or {}, container.Name)


def list_links(container: ContainerDefinition) -> list[tuple[str, str]]:
    """Return the sorted (name, alias) pairs of the links; the alias defaults to the name."""
    endpoints = (container.Request.NetworkingConfig.EndpointsConfig or {}).values()
    texts = list(container.Request.HostConfig.Links or ())
    for endpoint in endpoints:
        texts += endpoint.Links or ()
    pairs = [text.removeprefix("/").partition(":") for text in texts]
    return sorted({(name, alias or name) for name, _, alias in pairs})


def find_network_owner(container: ContainerDefinition) -> str:
    """Return the container whose network namespace this one shares, or ""."""
    kind, _, owner = container.Request.HostConfig.NetworkMode.partition(":")
    return owner if kind == "container" else ""


def plan_start_groups(index: BackupIndex) -> list[list[SavedGroup]]:
    """Merge connected groups into start groups, omitting those without files."""
    running = {
        container.Name: container for container in index.definitions.Containers if container.Running
    }
    start_groups: list[tuple[set[str], list[SavedGroup]]] = []
    for group in index.groups:
        connections: set[str] = set()
        for name in running.keys() & group.members:
            connections |= _list_connections(running[name])
        groups = [group]
        for other_connections, others in [
            start_group for start_group in start_groups if start_group[0] & connections
        ]:
            start_groups.remove((other_connections, others))
            connections |= other_connections
            groups = others + groups
        start_groups.append((connections, groups))
    return [groups for _, groups in start_groups if any(group.trees for group in groups)]


def _list_connections(container: ContainerDefinition) -> set[str]:
    """Return the container and network names that connect a container to others.

    These are its own name, its links, its network's owner, and `network NAME` for each user-defined
    network.
    """
    networks = (container.Request.NetworkingConfig.EndpointsConfig or {}).keys()
    names = {container.Name, find_network_owner(container), *dict(list_links(container))} - {""}
    return names | {f"network {name}" for name in networks - _BUILTIN_NETWORKS}


def declares_dependency(container: ContainerDefinition, other: ContainerDefinition) -> bool:
    """Return whether a container depends on `other` by link, network mode or `depends_on`."""
    if other.Name == find_network_owner(container) or other.Name in dict(list_links(container)):
        return True
    labels = container.Request.Labels or {}
    other_labels = other.Request.Labels or {}
    dependencies = [
        entry.partition(":")[0]
        for entry in labels.get(f"{COMPOSE_PREFIX}depends_on", "").split(",")
    ]
    return (
        labels.get(PROJECT_LABEL) == other_labels.get(PROJECT_LABEL)
        and other_labels.get(SERVICE_LABEL) in dependencies
    )


def may_depend_on(
    container: ContainerDefinition, other: ContainerDefinition, lines: Sequence[str] = ()
) -> bool:
    """Return whether a container may depend on the other one.

    That is, it declares the dependency, or names the other in its settings or in its log `lines`.
    Naming doesn't count if the other container declares the reverse dependency.
    """
    if declares_dependency(container, other):
        return True
    if other is container or declares_dependency(other, container):
        return False
    request = container.Request
    texts = [variable.partition("=")[2] for variable in request.Env or ()]
    texts += [*(request.Entrypoint or ()), *(request.Cmd or ()), *(request.HostConfig.Dns or ())]
    texts += [*_list_health_command(container), *lines]
    return not _list_names(other).isdisjoint(_WORD.findall(" ".join(texts)))


def _list_health_command(container: ContainerDefinition) -> list[str]:
    health = container.Request.Healthcheck
    return list(health.Test or ()) if health else []


def _list_names(container: ContainerDefinition) -> set[str]:
    """Return the names and fixed addresses by which neighbours reach a container."""
    names = {container.Name}
    for endpoint in (container.Request.NetworkingConfig.EndpointsConfig or {}).values():
        names.update(endpoint.Aliases or ())
        if endpoint.IPAMConfig:
            names.add(endpoint.IPAMConfig.IPv4Address)
    return names


def explain_inconclusive(
    container: ContainerDefinition, failure: CopyFailure, absent: Collection[ContainerDefinition]
) -> str:
    """Return why a copy may have failed even with intact data, or "" if no reason is known.

    The copy may need one of the `absent` peers, which are unavailable in the test, or external
    network access. Always returns "" for a database with a dump.
    """
    if read_labels(container.Request.Labels).get(BACKUP_DUMP):
        return ""
    for other in absent:
        if may_depend_on(container, other, failure.log_lines):
            return f"it needs {other.Name}, which isn't tested"
    has_egress_error = any(map(_NO_EGRESS_PATTERN.search, failure.log_lines[-3:]))
    if has_egress_error or failure.has_unroutable_traffic or _has_external_health_check(container):
        return "it needs external network access, which test copies don't have"
    return ""


def _has_external_health_check(container: ContainerDefinition) -> bool:
    """Return whether the health check has a public IPv4 address or an external URL."""
    check = " ".join(_list_health_command(container))
    hosts = [host for host in _URL_HOST.findall(check) if not host.endswith(".localhost")]
    try:
        return bool(hosts) or any(ip_address(text).is_global for text in _ADDRESS.findall(check))
    except ValueError:  # not an IP address, perhaps a version number
        return False


def find_inconclusive(
    containers: Mapping[str, ContainerDefinition],
    failures: Mapping[str, CopyFailure],
    unstarted: Collection[str],
) -> dict[str, str]:
    """Return the reasons for inconclusive failures, by container name.

    A container whose failure is inconclusive counts as unavailable to the others.
    """
    reasons: dict[str, str] = {}
    while True:
        absent = [containers[name] for name in [*unstarted, *reasons]]
        count = len(reasons)
        for name in failures.keys() - reasons.keys():
            if reason := explain_inconclusive(containers[name], failures[name], absent):
                reasons[name] = reason
        if len(reasons) == count:
            return reasons
