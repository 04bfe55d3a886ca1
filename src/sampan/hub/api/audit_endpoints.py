"""The audit log of an account or organisation, for its owners, as Docker Hub has it."""

from typing import Any

from aiohttp import web
from sqlalchemy import Connection

from sampan.hub.api.calls import ApiCall, answer, parse_time_ns
from sampan.hub.audit.entries import AuditEntry, AuditFilter, group_actions, list_entries
from sampan.hub.tidying.rules import check_governs

PAGE_SIZE = 25
_GROUPS = {"repo": "Repository", "org": "Organization", "user": "Account", "token": "Access token"}


async def list_logs(call: ApiCall) -> web.Response:
    """Answer with a filtered page of an account's or organisation's audit log."""
    call.account()
    name, part = call.text("account"), call.part(PAGE_SIZE)
    wanted = AuditFilter(
        namespace=name,
        action=call.query("action"),
        name=call.query("name"),
        actor=call.query("actor"),
        from_ns=parse_time_ns(call.query("from"), "from"),
        to_ns=parse_time_ns(call.query("to"), "to"),
    )

    def work(connection: Connection) -> list[AuditEntry]:
        check_governs(connection, call.caller, name)
        return list_entries(connection, wanted, limit=part.size, offset=part.offset)[0]

    return answer({"logs": [_describe_entry(each) for each in await call.read(work)]})


def _describe_entry(entry: AuditEntry) -> dict[str, Any]:
    asked_from = {"address": entry.address, "token": entry.token}
    return {
        "account": entry.namespace,
        "action": entry.action,
        "name": entry.name,
        "actor": entry.actor,
        "data": {**entry.data, **{key: value for key, value in asked_from.items() if value}},
        "timestamp": entry.time,
        "action_description": entry.description,
    }


async def list_actions(call: ApiCall) -> web.Response:
    """Answer with the kinds of action that the audit log records, by group."""
    name = call.text("account")
    call.account()
    await call.read(lambda connection: check_governs(connection, call.caller, name))
    found = {
        group: {
            "label": _GROUPS[group],
            "actions": [
                {"name": each.partition(".")[2], "label": label, "description": f"{label} events"}
                for each, label in actions
            ],
        }
        for group, actions in group_actions()
    }
    return answer({"actions": found})
