"""Report a subject's destinations, and the allowlist that would cover them."""

from collections.abc import Sequence

from sampan.engine.containers.kinds import TASK
from sampan.engine.containers.run.dependencies import find_network_owner
from sampan.recorder.egress.destinations import MAX_PER_SUBJECT
from sampan.recorder.facts import find_subject
from sampan.recorder.recorder import Recorder
from sampan.wire.extensions.egress import (
    ALLOWED,
    BLOCKED,
    Allowlist,
    format_destination,
    parse_allowlist,
)
from sampan.wire.extensions.labels import EGRESS
from sampan.wire.recorder.egress import EgressDestination, EgressReport

_SELECT = "SELECT host, port, status, last FROM egress WHERE subject = ? ORDER BY last DESC"


async def report_egress(recorder: Recorder, subject: str) -> EgressReport:
    """Return the report for a subject; for a sidecar, that of its network's owner."""
    members = [member for member in recorder.registry.list() if find_subject(member) == subject]
    current = max(
        members, key=lambda member: (bool(member.state.pid), member.created_ns), default=None
    )
    if current and (owner := find_network_owner(current, recorder.registry.find)):
        current = owner
        subject = find_subject(owner)
    rows = await recorder.workers.run(recorder.journal.store.query, _SELECT, subject)
    destinations = [
        EgressDestination(
            Destination=format_destination(host, port),
            Host=host,
            Port=port,
            Status=status,
            LastSeen=last_s,
        )
        for host, port, status, last_s in rows
    ]
    allowlist = Allowlist()
    if current is None:
        mode = "removed"
    elif EGRESS not in current.control_labels:
        mode = "unrestricted"
    elif current.state.pid and recorder.live.unenforced_egress.get(current.id) == current.state.pid:
        mode = "unenforced"
    else:
        allowlist = parse_allowlist(current.control_labels[EGRESS])
        mode = "audit" if allowlist.is_audit else "enforced"
    has_suggestion = mode == "audit" or (mode != "enforced" and destinations)
    return EgressReport(
        Subject=subject,
        Mode=mode,
        Allowlist=current.control_labels.get(EGRESS, "") if current else "",
        Suggestion=suggest_allowlist(allowlist, destinations) if has_suggestion else "",
        IsTruncated=len(destinations) >= MAX_PER_SUBJECT,
        IsSwarmService=bool(current and current.kind is TASK),
        Destinations=destinations,
    )


def suggest_allowlist(current: Allowlist, destinations: Sequence[EgressDestination]) -> str:
    """Return the list without `audit`, plus the used destinations that it does not cover."""

    def is_covered(seen: EgressDestination) -> bool:
        # Only the kernel's verdict shows whether the address behind a name was public.
        was_allowed = seen.Status == ALLOWED
        return (was_allowed and current.is_public) or any(
            entry.matches(seen.Host) and entry.port in {0, seen.Port}
            for entry in current.entries
            if was_allowed or not entry.is_wildcard
        )

    used = [seen for seen in destinations if seen.Status != BLOCKED]
    return current.suggest((seen.Host, seen.Port) for seen in used if not is_covered(seen))
