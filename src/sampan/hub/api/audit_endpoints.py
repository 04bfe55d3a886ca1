"""The audit log of an account or organisation, for its owners, in Docker Hub's format."""

from sqlalchemy import Connection

from sampan.hub.api.calls import ApiCall, Json, parse_time_ns
from sampan.hub.audit.entries import AuditEntry, AuditFilter, group_actions, list_entries

PAGE_SIZE = 25
_GROUP_LABELS = {
    "repo": "Repository",
    "org": "Organization",
    "user": "Account",
    "token": "Access token",
}


def list_logs(call: ApiCall, connection: Connection) -> Json:
    """Return one page of the namespace's entries, newest first, as `{"logs": [...]}`.

    Filters by the query parameters `action`, `name`, `actor`, `from` and `to`. Owners only. The
    page size defaults to PAGE_SIZE.
    """
    audit_filter = AuditFilter(
        namespace=call.require_namespace_owner(connection, "account"),
        action=call.query("action"),
        name=call.query("name"),
        actor=call.query("actor"),
        from_ns=parse_time_ns(call.query("from"), "from"),
        to_ns=parse_time_ns(call.query("to"), "to"),
    )
    entries, _ = list_entries(connection, audit_filter, **call.parse_paging(PAGE_SIZE).limit_offset)
    return {"logs": [_describe_entry(entry) for entry in entries]}


def _describe_entry(entry: AuditEntry) -> Json:
    """Describe an entry; its `data` also has the client address and the token, if known."""
    origin = {"address": entry.address, "token": entry.token}
    return {
        "account": entry.namespace,
        "action": entry.action,
        "name": entry.name,
        "actor": entry.actor,
        "data": {**entry.data, **{key: value for key, value in origin.items() if value}},
        "timestamp": entry.time,
        "action_description": entry.description,
    }


def list_actions(call: ApiCall, connection: Connection) -> Json:
    """Return the audited actions as `{"actions": {GROUP: {"label", "actions"}}}`. Owners only."""
    call.require_namespace_owner(connection, "account")
    groups = {
        group: {
            "label": _GROUP_LABELS[group],
            "actions": [
                {"name": action.partition(".")[2], "label": label, "description": f"{label} events"}
                for action, label in actions
            ],
        }
        for group, actions in group_actions()
    }
    return {"actions": groups}
