"""Events on the wire: one JSON object each (Engine API v1.51 EventMessage).

Up to API 1.51 container and image events repeat `status`, `id` and `from` from before events had
types; CLI and compose read the new fields, old clients the old ones.
"""

from collections.abc import Mapping

from sampan.lib.units import NANOS

_LEGACY_TYPES = frozenset({"container", "image"})


def make_event_message(
    *,
    kind: str,
    action: str,
    actor_id: str,
    attributes: Mapping[str, str],
    scope: str,
    time_ns: int,
    legacy_fields: bool = True,
) -> dict[str, object]:
    """Return an event's JSON object in Docker's order; `legacy_fields` adds pre-1.52 fields."""
    legacy: dict[str, object] = {}
    if legacy_fields and kind in _LEGACY_TYPES:
        legacy = {"status": action, "id": actor_id}
        if image := attributes.get("image", ""):
            legacy["from"] = image
    return legacy | {
        "Type": kind,
        "Action": action,
        "Actor": {"ID": actor_id, "Attributes": dict(sorted(attributes.items()))},
        "scope": scope,
        "time": time_ns // NANOS,
        "timeNano": time_ns,
    }
