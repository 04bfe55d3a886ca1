"""Content updates and rollbacks of secrets and configs.

The id and name do not change, so references remain valid. Nodes replace the content in running
containers (daemon/tasks/file_renewal.py). The request or the ON_UPDATE_LABEL label can ask for a
signal or a rolling restart afterwards. As in Docker, a content change is rejected unless the
request opts in or the label is set.
"""

import asyncio
import base64
import binascii
from collections.abc import Iterator, Sequence
from typing import TypeVar

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.lib.go import gotime
from sampan.runtime.signals import parse_signal
from sampan.swarm.agent.dependencies import list_file_ids
from sampan.swarm.control.lookup import write
from sampan.swarm.control.rpc_errors import FailedPrecondition, OutOfSequence, RpcInvalidArgument
from sampan.swarm.model import Config, ContentRevision, Secret, Service
from sampan.swarm.store.interface import Change, ObjectMissing, OutOfDate, Store, Update
from sampan.swarm.store.tables import Tables
from sampan.wire.swarm import ConfigSpec, SecretSpec
from sampan.wire.swarm_views import RevisionView

MAX_EARLIER_REVISIONS = 5
MAX_RECORD_CHARACTERS = 1_400_000  # total for all revisions; etcd's default limit is 1.5 MiB
ON_UPDATE_LABEL = "org.sampan.on-update"
RESTART = "restart"
NOTHING = "nothing"
NEW = "new"
PREVIOUS = "previous"

Item = TypeVar("Item", Secret, Config)


class ContentUpdate(Struct, frozen=True):
    """The options of a content update.

    `content` is `new`, `previous`, or "" from Docker clients. `reaction` is a signal, `restart`,
    `nothing`, or "" to use the label.
    """

    content: str = ""
    reaction: str = ""


class ContentReaction(Struct, frozen=True):
    """The effect of new content on tasks: none, a signal, or their replacement."""

    signal: str = ""
    restart: bool = False


def parse_reaction(text: str) -> ContentReaction:
    """Parse a signal's name, `restart`, or `nothing` (also ""). Raises RpcInvalidArgument."""
    if text == RESTART:
        return ContentReaction(restart=True)
    if text in {"", NOTHING}:
        return ContentReaction()
    try:
        parse_signal(text)
    except InvalidArgument as error:
        raise RpcInvalidArgument(
            f"invalid reaction to an update: {text!r} is neither a signal nor {RESTART} nor "
            f"{NOTHING}"
        ) from error
    return ContentReaction(signal=text)


def check_update(
    item: Secret | Config, spec: SecretSpec | ConfigSpec, request: ContentUpdate
) -> None:
    """Raise InvalidArgument for a rename, a forbidden content change or an invalid option.

    New content needs `content=new` or the on-update label, whose value must be valid. A rollback is
    not checked further.
    """
    if request.content not in {"", NEW, PREVIOUS}:
        raise InvalidArgument(f"content is {NEW} or {PREVIOUS}, not {request.content!r}")
    if request.content == PREVIOUS:
        return
    labels = spec.Labels or {}
    differs = bool(spec.Data) and spec.Data != item.spec.Data
    may_change = request.content == NEW or ON_UPDATE_LABEL in labels
    if spec.Name != item.spec.Name or (differs and not may_change):
        hint = f"to change its content, give the {item.KIND} the label {ON_UPDATE_LABEL}=restart"
        is_label_missing = differs and not may_change
        raise RpcInvalidArgument(
            "only updates to Labels are allowed", hint=hint if is_label_missing else ""
        )
    parse_reaction(labels.get(ON_UPDATE_LABEL, ""))


async def update(
    store: Store,
    item: Item,
    spec: SecretSpec | ConfigSpec,
    request: ContentUpdate,
    limit_bytes: int,
) -> None:
    """Store new labels or content, or roll back, and restart services if requested.

    Empty or unchanged data changes only the labels; a rollback ignores `spec`. Call `check_update`
    first. `limit_bytes` is exclusive. Raises InvalidArgument for invalid content or an impossible
    rollback or restart, and OutOfSequence on a conflict.
    """
    if request.content == PREVIOUS:
        reaction = _choose_reaction(item, request)
        await _commit(store, roll_back(item, gotime.now_ns(), reaction), reaction)
        return
    data = spec.Data if spec.Data and spec.Data != item.spec.Data else ""
    item = replace(item, spec=replace(item.spec, Labels=spec.Labels or {}))
    if not data:
        await write(store, Update(item))
        return
    check_content(data, item.KIND, limit_bytes)
    reaction = _choose_reaction(item, request)
    await _commit(store, replace_content(item, data, gotime.now_ns(), reaction), reaction)


def _choose_reaction(item: Secret | Config, request: ContentUpdate) -> ContentReaction:
    """Return how tasks react to new content: as the request says, else as the label says."""
    return parse_reaction(request.reaction or (item.spec.Labels or {}).get(ON_UPDATE_LABEL, ""))


async def _commit(store: Store, item: Secret | Config, reaction: ContentReaction) -> None:
    """Write the item together with the restarts of its services; retry if only they changed.

    Raises OutOfSequence if the item changed, and FailedPrecondition if the restarts do not fit in
    one transaction.
    """
    while True:
        services = plan_restarts(store.tables, item) if reaction.restart else []
        if len(services) >= store.max_changes:
            raise FailedPrecondition(f"{item.KIND} {item.spec.Name} has too many services")
        try:
            await store.apply(Update(item), *services)
        except (OutOfDate, ObjectMissing) as error:
            current = store.tables.find(type(item), item.id)
            if current is None or current.version != item.version:
                raise OutOfSequence from error
            await asyncio.sleep(0.01)
        else:
            return


def replace_content(item: Item, data: str, now_ns: int, reaction: ContentReaction) -> Item:
    """Return the item's next revision, with new content and the reaction's signal.

    The current content joins the history, whose oldest entries are dropped to fit the limits.
    """
    previous = ContentRevision(
        number=item.revision, data=item.spec.Data, since_ns=item.since_ns or item.created_ns
    )
    return replace(
        item,
        spec=replace(item.spec, Data=data),
        revision=item.revision + 1,
        since_ns=now_ns,
        previous_revisions=tuple(_limit_revisions((previous, *item.previous_revisions), len(data))),
        signal=reaction.signal,
    )


def roll_back(item: Item, now_ns: int, reaction: ContentReaction) -> Item:
    """Return the item's next revision, with its current and previous content swapped.

    Raises FailedPrecondition if there is no previous content.
    """
    if not item.previous_revisions:
        raise FailedPrecondition(f"{item.KIND} {item.spec.Name} has no previous content")
    last, *older = item.previous_revisions
    return replace_content(
        replace(item, previous_revisions=tuple(older)), last.data, now_ns, reaction
    )


def _limit_revisions(earlier: Sequence[ContentRevision], size: int) -> Iterator[ContentRevision]:
    """Yield the newest revisions that fit in a record that already has `size` characters.

    Stops at `MAX_EARLIER_REVISIONS`, or before exceeding `MAX_RECORD_CHARACTERS`.
    """
    for revision in earlier[:MAX_EARLIER_REVISIONS]:
        size += len(revision.data)
        if size > MAX_RECORD_CHARACTERS:
            return
        yield revision


def plan_restarts(tables: Tables, item: Secret | Config) -> list[Change]:
    """Return updates that force new tasks for the services that use the item, except jobs."""
    changes: list[Change] = []
    for service in tables.all(Service):
        task = service.spec.TaskTemplate
        if service.job is None and item.id in list_file_ids(task):
            forced = replace(task, ForceUpdate=task.ForceUpdate + 1)
            changes.append(Update(service.with_spec(replace(service.spec, TaskTemplate=forced))))
    return changes


def view_revisions(item: Secret | Config) -> list[RevisionView] | None:
    """Return the content revisions, newest first; None if the content never changed."""
    if item.revision == 1:
        return None
    current = ContentRevision(number=item.revision, data="", since_ns=item.since_ns)
    return [
        RevisionView(Number=revision.number, CreatedAt=gotime.format_ns(revision.since_ns))
        for revision in (current, *item.previous_revisions)
    ]


def check_content(content: str, kind: str, limit_bytes: int) -> None:
    """Raise InvalidArgument unless `content` is base64 of 1 to `limit_bytes` - 1 bytes."""
    try:
        size = len(base64.b64decode(content, validate=True))
    except (binascii.Error, ValueError) as error:
        raise InvalidArgument("illegal base64 data at input byte 0") from error
    if not 0 < size < limit_bytes:
        raise RpcInvalidArgument(
            f"{kind} data must be larger than 0 and less than {limit_bytes} bytes"
        )
