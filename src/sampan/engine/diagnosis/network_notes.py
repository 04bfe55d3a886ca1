"""Notes about a container's lookups, connections and ports. Pure."""

import re
from collections.abc import Iterator
from difflib import get_close_matches
from itertools import filterfalse

from sampan.engine.containers.create.explicit_settings import SHORT_ID
from sampan.engine.containers.kinds import TASK
from sampan.engine.containers.symptoms import SymptomKind
from sampan.engine.diagnosis.environment import LOOPBACK_HOSTS
from sampan.engine.diagnosis.evidence import ContainerEvidence, ListeningPorts, PeerEvidence
from sampan.engine.diagnosis.peers import get_display_name
from sampan.engine.diagnosis.port_rules import format_ports
from sampan.wire.extensions.labels import DOMAIN
from sampan.wire.recorder.formatting import format_rough_duration
from sampan.wire.recorder.records import EvidenceNote

_MAX_NAMES = 3
_MAX_CANDIDATES = 8


def describe_lookups(evidence: ContainerEvidence) -> Iterator[EvidenceNote]:
    """Describe the last names that did not resolve, and the names that would have."""
    peers = {peer.name.lower(): peer for peer in evidence.peers}
    variables = {reference.host.lower(): reference.variable for reference in evidence.references}
    container = evidence.container
    own_names = {container.name, container.config.Hostname, get_display_name(container)}
    # Shortest first: service names come before container names.
    names = set(evidence.resolvable_names) - own_names - LOOPBACK_HOSTS
    candidates = sorted(sorted(filterfalse(SHORT_ID.fullmatch, names)), key=len)
    for name in evidence.unresolved_names[-_MAX_NAMES:]:
        quote = f'"{name}"'
        origin = f" (the host in {variables[name]})" if name in variables else ""
        text = f"it looked up {quote}{origin}, which did not resolve"
        if name in peers:
            if not peers[name].container.state.pid:
                text += f"; {peers[name].name} was not running"
        elif similar := get_close_matches(name, candidates, _MAX_NAMES):
            text += f"; similar names on its networks: {', '.join(similar)}"
        elif candidates and "." not in name:
            text += f"; names on its networks include {', '.join(candidates[:_MAX_CANDIDATES])}"
        yield EvidenceNote("lookup", text, quote)


def describe_connections(evidence: ContainerEvidence) -> Iterator[EvidenceNote]:
    """Count the failed connections, and describe where their possible targets listen.

    The engine probes a domain from inside the container's namespace, so the counters include the
    probes that were refused during the startup. The namespace sent a reset for each of those.
    """
    counters = evidence.counters
    if not (counters and evidence.failed_connections):
        return
    share = f"{evidence.failed_connections} of its {counters.attempted}"
    text = f"{share} TCP connection attempts since the start failed"
    if counters.attempted == 1:
        text = "its only TCP connection attempt failed"
    if DOMAIN in evidence.container.control_labels or evidence.container.kind is TASK:
        may_all_be_probes = evidence.failed_connections <= counters.resets_sent
        if may_all_be_probes and not (evidence.has_failed or evidence.local_references):
            return
        text += " (this count includes any probes by the engine)"
    yield EvidenceNote("connections", text)
    peers = [peer for peer in evidence.peers if peer.is_resolvable and peer.listening]
    peers.sort(key=lambda peer: not peer.is_looked_up)
    descriptions = [_describe_peer(evidence, peer) for peer in peers]
    for description in list(dict.fromkeys(descriptions))[:_MAX_NAMES]:
        yield EvidenceNote("peer", description)
    if evidence.host_listening:
        listening = _select_mentioned_ports(evidence, evidence.host_listening)
        yield EvidenceNote("host", f"the host {_format_listeners(evidence, listening)}")


def _describe_peer(evidence: ContainerEvidence, peer: PeerEvidence) -> str:
    """Say where a peer listens, and which of its port numbers are valid only on the host."""
    listening = peer.listening or ListeningPorts()
    subject = f"it looked up {peer.name}, which" if peer.is_looked_up else peer.name
    text = f"{subject} {_format_listeners(evidence, listening)}"
    host_ports = {port.host_port for port in peer.container.ports} - listening.reachable
    if host_ports and listening.reachable and peer.container.host.PortBindings:
        text += f"; the published {format_ports(host_ports)} can be used only through the host"
    return text


def _select_mentioned_ports(
    evidence: ContainerEvidence, listening: ListeningPorts
) -> ListeningPorts:
    """Narrow the host's many listeners to those in the container's settings or error, if any."""
    container = evidence.container
    text = " ".join([*container.argv, *(container.config.Env or ()), evidence.final_message])
    ports = set(map(int, re.findall(r":([0-9]{2,5})\b", text)))
    selected = ListeningPorts(listening.reachable & ports, listening.loopback_only & ports)
    if selected.reachable or selected.loopback_only:
        return selected
    return ListeningPorts(listening.reachable, listening.loopback_only)


def _format_listeners(evidence: ContainerEvidence, listening: ListeningPorts) -> str:
    """Return a phrase such as "listens on port 80, and on UDP port 53".

    A failure's notes are read later, so they use the past tense.
    """
    parts = []
    if listening.reachable:
        parts.append(format_ports(listening.reachable))
    if listening.loopback_only:
        parts.append(f"{format_ports(listening.loopback_only)} only on its loopback interface")
    if listening.udp:
        parts.append(f"UDP {format_ports(listening.udp)}")
    verb = "listens" if evidence.symptom.kind is SymptomKind.NONE else "was listening"
    return f"{verb} on {', and on '.join(parts) or 'no port'}"


def describe_ports(evidence: ContainerEvidence) -> Iterator[EvidenceNote]:
    """Describe where a running container listens, if it has failed or nothing leads there."""
    listening = evidence.listening
    if listening is None:
        return
    container = evidence.container
    text = f"it {_format_listeners(evidence, listening)}"
    is_published = evidence.published or container.ports
    is_routed = is_published or DOMAIN in container.control_labels or container.kind is TASK
    if listening.loopback_only & evidence.published.keys() and not listening.reachable:
        return  # the rule `loopback` reports this
    if evidence.serves_no_port:
        uptime = format_rough_duration(evidence.uptime_s)
        published = format_ports(evidence.published)
        text = f"{uptime} after its start, {text}; traffic is forwarded to its TCP {published}"
    elif not is_routed and listening != ListeningPorts():
        text += "; it has no published port and no domain"
    elif not evidence.has_failed:
        return
    yield EvidenceNote("ports", text)
