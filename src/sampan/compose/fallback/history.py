"""Read the history of an engine that has no releases."""

from __future__ import annotations

from sampan.compose.api import Json
from sampan.compose.fallback.rollback import group_by_service
from sampan.compose.plan.previous_versions import format_image

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.projects.records import ReleaseViewJson


def convert_change(change: Json) -> ReleaseViewJson:
    """Convert an older engine's history entry to the form of a ReleaseView."""
    previous_by_service = group_by_service(change)
    failures = {
        failure["Service"]: (failure["Reason"], failure["Differences"])
        for failure in change.get("Failed") or ()
    }
    return {
        "Number": change["Number"],
        "Time": change["Time"],
        "Command": change["Command"],
        "State": "failed" if failures else "",
        "Owner": "",
        "IsActive": False,
        "Changed": {
            name: previous.get("Differences", "") for name, previous in previous_by_service.items()
        },
        "PreviousImages": {
            name: format_image(previous) for name, previous in previous_by_service.items()
        },
        "Failures": failures,
        "Error": "",
    }
