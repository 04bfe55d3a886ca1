"""Manually triggered builds. They run with the rights of the source's holder (rights.py)."""

from sqlalchemy import Connection

from sampan.errors import InvalidArgument
from sampan.hub.automation.builds import queue, sources
from sampan.hub.automation.builds.queue import AutomatedBuild, Trigger
from sampan.hub.automation.builds.rules import BRANCH, TAG, BuildRule, SourceRef, list_matches
from sampan.hub.automation.rights import require_holder


def start_builds(
    connection: Connection, repository_id: int, kind: str, name: str, *, requested_by: str
) -> list[int]:
    """Queue a build for each rule that matches the ref, automatic or not; return the ids.

    Raises SourceNotLinked, HolderLostAccess, or InvalidArgument if the ref is invalid or no rule
    matches.
    """
    _check_holder(connection, repository_id)
    if kind not in {BRANCH, TAG} or not name or len(name) > 255 or name.startswith("-"):
        raise InvalidArgument("specify a branch or a tag of the source")
    ref = SourceRef(kind, name)
    matches = list_matches(sources.list_rules(connection, repository_id), ref)
    if not matches:
        raise InvalidArgument(f"no build rule matches the {ref.kind} {ref.name}")
    return [
        queue.enqueue(
            connection,
            repository_id,
            ref,
            rule,
            tag,
            trigger=Trigger.MANUAL,
            requested_by=requested_by,
        )
        for rule, tag in matches
    ]


def _check_holder(connection: Connection, repository_id: int) -> None:
    """Raise HolderLostAccess if the source's holder may no longer build, or SourceNotLinked."""
    require_holder(connection, sources.get(connection, repository_id).linked_by, repository_id)


def start_again(connection: Connection, build: AutomatedBuild, *, requested_by: str) -> int:
    """Queue a manual build with the same settings, at the ref's current commit; return its ID.

    Raises SourceNotLinked, HolderLostAccess.
    """
    _check_holder(connection, build.repository_id)
    rule = BuildRule(
        build.source_type,
        build.source_ref,
        build.tag,
        build.dockerfile,
        build.build_context,
        build_caching=build.build_caching,
    )
    return queue.enqueue(
        connection,
        build.repository_id,
        build.ref,
        rule,
        build.tag,
        trigger=Trigger.MANUAL,
        requested_by=requested_by,
    )
