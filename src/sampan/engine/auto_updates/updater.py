"""Update the images of containers that have the label `org.sampan.update`.

    ask the registry -> note the sighting -> choose -> pull by digest -> install -> move the tag

The replacement (engine/updates) is the commit point, and undoes itself. The local tag moves
only afterwards, so it never names an image that failed or is still cooling down.

A project's containers with one repository are checked (checker.py) in a task of their own, so that
a slow registry delays no others, and get a release together (installer.py).
"""

import asyncio
import logging
import math
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial

import msgspec
from msgspec import field

from sampan.engine.auto_updates import rules
from sampan.engine.auto_updates.checker import NO_PLATFORM, ReleaseChecker, RoundAnswers, Watched
from sampan.engine.auto_updates.installer import Installer, Release
from sampan.engine.auto_updates.rules import Sighting
from sampan.engine.causes import AUTOMATIC_UPDATE, caused_by
from sampan.engine.containers.record import Container
from sampan.engine.containers.registry import NoSuchContainer
from sampan.engine.containers.run.remove import RemovalInProgress
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.updates.readiness import UpdateCalledOff
from sampan.engine.updates.replacer import AlreadyReplacing
from sampan.engine.updates.undo import ReplaceFailed
from sampan.errors import SampanError, Unavailable, Unsupported
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId, short
from sampan.lib.labels import UPDATE
from sampan.lib.log import fields
from sampan.lib.units import NANOS
from sampan.oci.digest import Digest
from sampan.oci.platform import PlatformMismatch, PlatformMissing
from sampan.oci.reference import parse_reference
from sampan.registry.failures import ErrorAnswer
from sampan.store.image_rows import NoSuchImage
from sampan.store.trees.members import NoSpace, is_full

log = logging.getLogger(__name__)

TICK_S = 60.0
RETRY_NS = 300 * NANOS  # after a registry's passing fault
LASTING_S = 86400.0  # after which the owner is told of such a fault
_PASSING = Unavailable, NoSuchImage  # a prune may come between a pull and the image's use


class UpdateSettings(msgspec.Struct, frozen=True):
    interval_ns: int
    window: str


class UpdateRow(msgspec.Struct, frozen=True, rename="pascal"):
    """A row of `sampan updates`; `next` is the next release, as tag@digest."""

    name: str
    image: str
    rule: str
    next: str
    status: str


class ImageUpdater(ContainerVerb, kw_only=True):
    settings: Callable[[], UpdateSettings]
    checker: ReleaseChecker
    installer: Installer
    _problems: dict[ContainerId, str] = field(default_factory=dict)  # of the last attempt
    _faults: dict[str, float] = field(default_factory=dict)  # since when; infinite once told
    _pushed: set[str] = field(default_factory=set)  # subjects
    _active: set[str] = field(default_factory=set)
    _updating: set[str] = field(default_factory=set)  # containers' names
    _loaded: asyncio.Event = field(default_factory=asyncio.Event)

    async def run(self) -> None:
        """Load the histories, then check the subjects whenever they are due."""
        await self.checker.load()
        self._loaded.set()
        while True:
            await asyncio.sleep(min(TICK_S, self.settings().interval_ns / NANOS))
            self._begin_due()

    async def note_push(self, path: str) -> list[str]:
        """Check the containers of a repository at once, or as their window opens; return them."""
        await self._loaded.wait()
        found = [one for one in self._list_watched() if one.reference.path == path]
        self._pushed.update(one.subject for one in found)
        self._begin_due()
        return [one.container.name for one in found]

    def note_created(self, container: Container) -> None:
        """Look at once whether a rollback has made the container, as an `up` may follow."""

        async def look() -> None:
            await self._loaded.wait()
            with suppress(SampanError):  # the next check tells
                await self.checker.heed_rollback(self._watch(container))

        self.background.spawn(look(), what=f"look for a rollback of {container.name}")

    async def list_statuses(self, *, asks: bool = True) -> list[UpdateRow]:
        """Say for each labelled container what would happen: by the registries' answers now, or
        without `asks` by their last ones, which changes nothing.
        """
        await self._loaded.wait()
        answers: RoundAnswers | None = {} if asks else None

        async def describe(group: list[Container]) -> list[UpdateRow]:
            return [await self._describe(one, answers) for one in group]

        by_image: dict[str, list[Container]] = {}
        for one in self._list_labelled():
            by_image.setdefault(one.image_name, []).append(one)
        groups = await asyncio.gather(*map(describe, by_image.values()))
        return sorted((row for group in groups for row in group), key=lambda row: row.name)

    async def _describe(self, container: Container, answers: RoundAnswers | None) -> UpdateRow:
        release, status = None, "updating"
        try:
            if container.name not in self._updating:
                watched = self._watch(container)
                if answers is None:
                    release, status = await self.checker.recall(watched)
                    if not release and watched.subject in self._faults:
                        status = f"error: {self._problems.get(container.id, 'the check failed')}"
                else:
                    release, status = await self.checker.check(watched, answers)
                status = status or self._explain_wait(watched) or self._explain_due(watched)
        except SampanError as error:
            status = f"error: {error.message}"
        shown = f"{release.tag}@{short(release.digest.partition(':')[2])}" if release else ""
        rule = container.own_labels[UPDATE]
        return UpdateRow(container.name, container.image_name, rule, shown, status)

    def _explain_due(self, watched: Watched) -> str:
        due_ns = self.checker.get_history(watched).checked_ns + self.settings().interval_ns
        minutes = max(0, due_ns - gotime.now_ns()) // (60 * NANOS) + 1
        problem = self._problems.get(watched.container.id)
        return f"updates in {minutes}m" + (f"; the last attempt: {problem}" if problem else "")

    # --- subjects ---------------------------------------------------------------------------------

    def _list_labelled(self) -> list[Container]:
        return [one for one in self.registry.list() if one.request]

    def _list_watched(self) -> list[Watched]:
        found = []
        for container in self._list_labelled():
            try:
                found.append(self._watch(container))
            except SampanError as error:
                self._note_problem(container, error)
        return found

    def _watch(self, container: Container) -> Watched:
        """Read a labelled container's image and rule. Raises InvalidArgument, Unsupported."""
        labels = container.own_labels
        if not container.kind.is_updated:
            raise Unsupported("tasks of services, and containers for one run, aren't updated")
        is_id = container.image_name.removeprefix("sha256:") in container.image_id
        if is_id and len(container.image_name) >= len(short(container.id)):
            raise Unsupported("it was created from an image id, not from a tag")
        reference = parse_reference(container.image_name).with_default_tag()
        if reference.tag is None or reference.digest is not None:
            raise Unsupported("its image is pinned to a digest")
        rule = rules.parse_rule(labels, reference.tag, self.settings().window)
        return Watched(container, f"{container.service} {reference.name}", reference, rule)

    def _note_problem(self, container: Container, error: SampanError) -> None:
        if self._problems.get(container.id) != error.message:
            log.warning(fields("update.not_possible", name=container.name, why=error.message))
        known = self._problems.items()
        self._problems = {key: text for key, text in known if key in self.registry}
        self._problems[container.id] = error.message

    def _begin_due(self) -> None:
        """Attend to each group in which a container is due: a project's users of one repository."""
        now_ns, groups = gotime.now_ns(), dict[str, list[Watched]]()
        busy = set(self._active)
        for one in self._list_watched():
            group, why = (
                f"{one.container.history_key} {one.reference.name}",
                self._explain_wait(one),
            )
            if why == "updating":  # by a client, or an earlier daemon began it
                busy.add(group)
            elif not why:
                groups.setdefault(group, []).append(one)
        for group, members in groups.items():
            if group not in busy and any(self._is_due(one, now_ns) for one in members):
                self._active.add(group)
                for one in members:
                    self._pushed.discard(one.subject)
                    self.checker.get_history(one).checked_ns = now_ns
                self.background.spawn(self._attend(group, members), what=f"update {group}")

    def _is_due(self, watched: Watched, now_ns: int) -> bool:
        history = self.checker.get_history(watched)
        is_recent = 0 <= now_ns - history.checked_ns < self.settings().interval_ns
        return watched.subject in self._pushed or not is_recent or bool(history.begun_ns)

    async def _attend(self, group: str, members: list[Watched]) -> None:
        answers: RoundAnswers = {}
        chosen: dict[tuple[str, Digest], tuple[Sighting, list[Watched]]] = {}
        try:
            with caused_by(AUTOMATIC_UPDATE):
                for watched in members:
                    with self._noting_failure([watched]):
                        release, why_not = await self.checker.check(watched, answers)
                        if release and not why_not:
                            key = release.tag, release.digest
                            chosen.setdefault(key, (release, []))[1].append(watched)
                        else:
                            self._faults.pop(watched.subject, None)
                for release, takers in chosen.values():
                    with self._noting_failure(takers):
                        await self._update(takers, release)
                        self._faults.pop(takers[0].subject, None)
                await self._finish(members)
        finally:
            self._active.discard(group)
        if any(one.subject in self._pushed for one in members):
            self._begin_due()

    @contextmanager
    def _noting_failure(self, members: list[Watched]) -> Iterator[None]:
        """Note the block's failure. A passing one is tried again soon, and told if it lasts."""
        try:
            yield
        except (NoSuchContainer, RemovalInProgress, AlreadyReplacing) as error:  # a user came first
            log.info(fields("update.overtaken", name=members[0].container.name, why=error.message))
        except SampanError as error:
            first, status = members[0], error.status if isinstance(error, ErrorAnswer) else 0
            is_passing = isinstance(error, _PASSING) or status == 429 or status >= 500
            for one in members:
                self._note_problem(one.container, error)
                if is_passing:  # the window may end before the interval does
                    early_ns = max(0, self.settings().interval_ns - RETRY_NS)
                    self.checker.get_history(one).checked_ns = gotime.now_ns() - early_ns
            since_s = self._faults.setdefault(first.subject, time.monotonic())
            if isinstance(error, ReplaceFailed | UpdateCalledOff):  # they are told already
                del self._faults[first.subject]
            elif time.monotonic() - since_s >= (LASTING_S if is_passing else 0):
                self._faults[first.subject] = math.inf
                facts = {"reason": error.message, "image": first.container.image_name}
                self.note(first.container, "update_failed", **facts)

    async def _note_stop(self, container: Container) -> None:
        watched = self._watch(container)
        self.checker.get_history(watched).stopped.add(container.name)
        await self.checker.save(watched)

    def _was_stopped(self, container: Container) -> bool:
        return container.name in self.checker.get_history(self._watch(container)).stopped

    async def _finish(self, members: list[Watched]) -> None:
        """Start the replicas that an update has left stopped, and restart its dependants."""
        begun = [(one, self.checker.get_history(one).begun_ns) for one in members]
        for one, begun_ns in begun:
            if self._was_stopped(one.container):
                with self._noting_failure([one]):
                    await self.installer.resume(one.container.name)
            if begun_ns:
                await self.installer.restart_dependants(one.container.name, begun_ns)
        for one in (one for one, begun_ns in begun if begun_ns):
            history = self.checker.get_history(one)
            history.begun_ns, history.stopped = 0, set()
            await self.checker.save(one)

    def _explain_wait(self, watched: Watched) -> str:
        """Return why a container can't be updated at this moment; "" if it can."""
        one, window, now = watched.container, watched.rule.window, time.localtime()
        if self.registry.list_counterparts(one.id):
            return "updating"
        if self.installer.is_awaited(one):
            return "runs first when a service with this image, which awaits it, is updated"
        if one.state.paused or not (one.state.running or self._was_stopped(one)):
            return f"waits: the container is {one.state.status}"
        is_open = rules.is_open(window, now.tm_hour * 60 + now.tm_min)
        is_begun = self.checker.get_history(watched).begun_ns  # its migration may have run
        return "" if is_open or is_begun else f"waits for the window {window}"

    # --- one release ------------------------------------------------------------------------------

    async def _update(self, members: list[Watched], release: Sighting) -> None:
        first, names = members[0], {one.container.name for one in members}
        self._updating |= names
        try:
            old = await self.workers.run(self.checker.images.get, first.container.image_id)
            new = await self.checker.pull(first, release, old.spec.platform)
            # Only the index may have changed, and the pull may have outlasted the window.
            due = [
                one
                for one in members
                if one.container.image_id != new.id and not self._explain_wait(one)
            ]
            for one in due:
                history = self.checker.get_history(one)
                history.untagged, history.begun_ns = release, history.begun_ns or gotime.now_ns()
                await self.checker.save(one)
            if due:
                on_switch = partial(self.checker.move_tag, due[0], release)
                ready = Release(
                    release.tag,
                    release.digest,
                    new.id,
                    first.is_same,
                    on_switch,
                    self._note_stop,
                    self._was_stopped,
                )
                await self.installer.install([one.container.id for one in due], ready)
                facts = {"tag": release.tag, "digest": release.digest}
                log.info(fields("update.installed", name=first.container.name, **facts))
        except (PlatformMissing, PlatformMismatch):
            await self.checker.ban(members, release, NO_PLATFORM)
            self._pushed.add(first.subject)  # a lower tag may have it
        except ReplaceFailed as error:
            if not _is_disk_full(error):  # which is no fault of the release
                down = "; the old version didn't get ready again" if error.is_down else ""
                await self.checker.ban(members, release, error.reason + down)
            facts = {"digest": release.digest, "tag": release.tag, "reason": error.reason}
            for one in members:
                self.publish(self.registry.find(one.container.id), "auto_update_failed", **facts)
            raise
        finally:
            self._updating -= names


def _is_disk_full(error: BaseException | None) -> bool:
    if isinstance(error, NoSpace) or (isinstance(error, OSError) and is_full(error)):
        return True
    return error is not None and _is_disk_full(error.__cause__)
