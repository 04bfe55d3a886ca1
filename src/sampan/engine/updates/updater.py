"""Update the images of containers that have the label `org.sampan.update`.

    ask the registry -> note the sighting -> choose -> pull by digest -> install -> move the tag

The replacement (engine/replacement) is the commit point, and undoes itself. The local tag moves
only afterwards, so it never names an image that failed or is still cooling down.

The replicas of a Compose service form one *subject*, with one stored history; any other container
is a subject by its name. A project's subjects with one repository are checked in a task of their
own, so that a slow registry delays no others, and get a release together (installer.py).
"""

import asyncio
import logging
import math
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import aclosing, contextmanager, suppress
from functools import partial
from pathlib import Path

import msgspec
from msgspec import field

from sampan.engine.causes import AUTOMATIC_UPDATE, caused_by
from sampan.engine.containers.record import Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.images.remote.pull import Puller
from sampan.engine.images.tag import Tagger
from sampan.engine.replacement.history import name_history
from sampan.engine.replacement.readiness import UpdateCalledOff
from sampan.engine.replacement.undo import ReplaceFailed
from sampan.engine.updates import rules
from sampan.engine.updates.installer import Installer, Release
from sampan.engine.updates.reconnect import list_names
from sampan.engine.updates.releases import Releases, read_credentials
from sampan.engine.updates.rules import Sighting, UpdateRule
from sampan.errors import SampanError, Unavailable, Unsupported
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId, short
from sampan.lib.labels import COMPOSE, TASK_LABEL, UPDATE
from sampan.lib.log import fields
from sampan.oci.digest import Digest
from sampan.oci.platform import Platform, PlatformMissing
from sampan.oci.reference import Reference, parse_reference
from sampan.oci.tags import advise_rule, list_allowed_tags
from sampan.registry.failures import ErrorAnswer
from sampan.registry.keychain import Credentials
from sampan.registry.resolver import ManifestMissing
from sampan.store.images import Image, ImageStore, PlatformMismatch
from sampan.store.metadata import Documents
from sampan.store.trees.members import NoSpace, is_full

log = logging.getLogger(__name__)

TICK_S = 60.0
RETRY_NS = 300 * gotime.NANOS  # after a registry's passing fault
LASTING_S = 86400.0  # after which the owner is told of such a fault
NO_PLATFORM = "it has no image for this platform"
KEPT_NS = 90 * 86400 * gotime.NANOS  # the history of a subject that no longer exists


class UpdateSettings(msgspec.Struct, frozen=True):
    interval_ns: int
    window: str
    logins: Path


class UpdateRow(msgspec.Struct, frozen=True, rename="pascal"):
    """A row of `sampan updates`; `next` is the next release, as tag@digest."""

    name: str
    image: str
    rule: str
    next: str
    status: str


class _History(msgspec.Struct):
    """The stored document of a subject. `untagged` is a release whose tag is yet to move.

    `begun_ns` is the beginning of an update whose dependants are yet to be restarted.
    """

    checked_ns: int = 0
    sightings: list[Sighting] = []
    failures: dict[Digest, str] = {}
    untagged: Sighting | None = None
    begun_ns: int = 0


class _Watched(msgspec.Struct, frozen=True):
    container: Container
    subject: str
    reference: Reference  # with a tag, without a digest
    rule: UpdateRule

    def is_same(self, image: str) -> bool:
        """Return whether an image's name has this repository, and a tag that the rule follows."""
        name, _, tag = (
            image.rpartition(":") if ":" in image.rpartition("/")[2] else (image, "", "latest")
        )
        is_followed = tag == self.reference.tag or (
            self.rule.tags and self.rule.tags.fullmatch(tag)
        )
        return bool(is_followed) and parse_reference(name).name == self.reference.name


_Newest = dict[object, tuple[Sighting, Collection[str], str]]  # a round's answers


class ImageUpdater(ContainerVerb, kw_only=True):
    settings: Callable[[], UpdateSettings]
    releases: Releases
    images: ImageStore
    puller: Puller
    tagger: Tagger
    installer: Installer
    documents: Documents
    _histories: dict[str, _History] = field(default_factory=dict)
    _problems: dict[ContainerId, str] = field(default_factory=dict)  # of the last attempt
    _faults: dict[str, float] = field(default_factory=dict)  # since when; infinite once told
    _pushed: set[str] = field(default_factory=set)  # subjects
    _active: set[str] = field(default_factory=set)
    _updating: set[str] = field(default_factory=set)  # containers' names
    _loaded: asyncio.Event = field(default_factory=asyncio.Event)
    _saving: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def load(self) -> None:
        """Read the stored histories that aren't known yet."""
        for subject, body in await self.workers.run(self.documents.all):
            history = msgspec.json.decode(body, type=_History)
            last_ns = max([history.checked_ns, *(one.last_ns for one in history.sightings)])
            if last_ns + KEPT_NS > gotime.now_ns():
                self._histories.setdefault(subject, history)
            else:
                await self.workers.run(self.documents.remove, subject)

    async def run(self) -> None:
        """Load the histories, then check the subjects whenever they are due."""
        await self.load()
        self._loaded.set()
        while True:
            await asyncio.sleep(min(TICK_S, self.settings().interval_ns / gotime.NANOS))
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
                await self._heed_rollback(self._watch(container))

        self.background.spawn(look(), what=f"look for a rollback of {container.name}")

    async def list_statuses(self) -> list[UpdateRow]:
        """Ask the registries, and say for each labelled container what would happen."""
        await self._loaded.wait()
        answers: _Newest = {}

        async def describe(group: list[Container]) -> list[UpdateRow]:
            return [await self._describe(one, answers) for one in group]

        by_image: dict[str, list[Container]] = {}
        for one in self._list_labelled():
            by_image.setdefault(one.image_name, []).append(one)
        groups = await asyncio.gather(*map(describe, by_image.values()))
        return sorted((row for group in groups for row in group), key=lambda row: row.name)

    async def _describe(self, container: Container, answers: _Newest) -> UpdateRow:
        release, status = None, "updating"
        try:
            if container.name not in self._updating:
                watched = self._watch(container)
                release, status = await self._check(watched, answers)
                status = status or self._explain_wait(watched) or self._explain_due(watched)
        except SampanError as error:
            status = f"error: {error.message}"
        shown = f"{release.tag}@{short(release.digest.partition(':')[2])}" if release else ""
        rule = container.own_labels[UPDATE]
        return UpdateRow(container.name, container.image_name, rule, shown, status)

    def _explain_due(self, watched: _Watched) -> str:
        due_ns = self._get_history(watched).checked_ns + self.settings().interval_ns
        minutes = max(0, due_ns - gotime.now_ns()) // (60 * gotime.NANOS) + 1
        problem = self._problems.get(watched.container.id)
        return f"updates in {minutes}m" + (f"; the last attempt: {problem}" if problem else "")

    # --- subjects ---------------------------------------------------------------------------------

    def _list_labelled(self) -> list[Container]:
        return [one for one in self.registry.list() if one.request and one.succession is None]

    def _list_watched(self) -> list[_Watched]:
        found = []
        for container in self._list_labelled():
            try:
                found.append(self._watch(container))
            except SampanError as error:
                self._note_problem(container, error)
        return found

    def _watch(self, container: Container) -> _Watched:
        """Read a labelled container's image and rule. Raises InvalidArgument, Unsupported."""
        labels = container.own_labels
        if (
            container.auto_remove
            or TASK_LABEL in labels
            or labels.get(f"{COMPOSE}oneoff") == "True"
        ):
            raise Unsupported("tasks of services, and containers for one run, aren't updated")
        is_id = container.image_name.removeprefix("sha256:") in container.image_id
        if is_id and len(container.image_name) >= len(short(container.id)):
            raise Unsupported("it was created from an image id, not from a tag")
        reference = parse_reference(container.image_name).with_default_tag()
        if reference.tag is None or reference.digest is not None:
            raise Unsupported("its image is pinned to a digest")
        rule = rules.parse_rule(labels, reference.tag, self.settings().window)
        return _Watched(container, f"{list_names(container)[-1]} {reference.name}", reference, rule)

    def _get_history(self, watched: _Watched) -> _History:
        return self._histories.setdefault(watched.subject, _History())

    async def _save(self, watched: _Watched) -> None:
        async with self._saving:
            body = msgspec.json.encode(self._get_history(watched))
            await self.workers.run(self.documents.put, watched.subject, body)

    def _note_problem(self, container: Container, error: SampanError) -> None:
        if self._problems.get(container.id) != error.message:
            log.warning(fields("update.not_possible", name=container.name, why=error.message))
        known = self._problems.items()
        self._problems = {key: text for key, text in known if key in self.registry}
        self._problems[container.id] = error.message

    def _begin_due(self) -> None:
        """Attend to each group in which a container is due: a project's users of one repository."""
        now_ns, groups = gotime.now_ns(), dict[str, list[_Watched]]()
        for one in self._list_watched():
            if not self._explain_wait(one):
                groups.setdefault(f"{name_history(one.container)} {one.reference.name}", []).append(
                    one
                )
        for group, members in groups.items():
            if group not in self._active and any(self._is_due(one, now_ns) for one in members):
                self._active.add(group)
                for one in members:
                    self._pushed.discard(one.subject)
                    self._get_history(one).checked_ns = now_ns
                self.background.spawn(self._attend(group, members), what=f"update {group}")

    def _is_due(self, watched: _Watched, now_ns: int) -> bool:
        history = self._get_history(watched)
        is_recent = 0 <= now_ns - history.checked_ns < self.settings().interval_ns
        return watched.subject in self._pushed or not is_recent or bool(history.begun_ns)

    async def _attend(self, group: str, members: list[_Watched]) -> None:
        answers: _Newest = {}
        chosen: dict[tuple[str, Digest], tuple[Sighting, list[_Watched]]] = {}
        try:
            with caused_by(AUTOMATIC_UPDATE):
                for watched in members:
                    with self._noting_failure([watched]):
                        release, why_not = await self._check(watched, answers)
                        if release and not why_not:
                            chosen.setdefault((release.tag, release.digest), (release, []))[
                                1
                            ].append(watched)
                        else:
                            self._faults.pop(watched.subject, None)
                for release, takers in chosen.values():
                    with self._noting_failure(takers):
                        await self._update(takers, release)
                        self._faults.pop(takers[0].subject, None)
                await self._restart_dependants(members)
        finally:
            self._active.discard(group)
        if any(one.subject in self._pushed for one in members):
            self._begin_due()

    @contextmanager
    def _noting_failure(self, members: list[_Watched]) -> Iterator[None]:
        """Note the block's failure. A passing one is tried again soon, and told if it lasts."""
        try:
            yield
        except SampanError as error:
            first, status = members[0], error.status if isinstance(error, ErrorAnswer) else 0
            is_passing = isinstance(error, Unavailable) or status == 429 or status >= 500
            for one in members:
                self._note_problem(one.container, error)
                if is_passing:  # the window may end before the interval does
                    early_ns = max(0, self.settings().interval_ns - RETRY_NS)
                    self._get_history(one).checked_ns = gotime.now_ns() - early_ns
            since_s = self._faults.setdefault(first.subject, time.monotonic())
            if isinstance(error, ReplaceFailed | UpdateCalledOff):  # they are told already
                del self._faults[first.subject]
            elif time.monotonic() - since_s >= (LASTING_S if is_passing else 0):
                self._faults[first.subject] = math.inf
                self.note(
                    first.container,
                    "update_failed",
                    reason=error.message,
                    image=first.container.image_name,
                )

    async def _restart_dependants(self, members: list[_Watched]) -> None:
        begun = [(one, self._get_history(one).begun_ns) for one in members]
        for one, begun_ns in begun:
            if begun_ns:
                await self.installer.restart_dependants(one.container.name, begun_ns)
        for one in (one for one, begun_ns in begun if begun_ns):
            self._get_history(one).begun_ns = 0
            await self._save(one)

    def _explain_wait(self, watched: _Watched) -> str:
        """Return why a container can't be updated at this moment; "" if it can."""
        one, window, now = watched.container, watched.rule.window, time.localtime()
        if self.registry.list_counterparts(one.id):
            return "updating"
        if self.installer.is_awaited(one):
            return "runs first when a service with this image, which awaits it, is updated"
        if not one.state.running or one.state.paused:
            return f"waits: the container is {one.state.status}"
        is_open = rules.is_open(window, now.tm_hour * 60 + now.tm_min)
        return "" if is_open else f"waits for the window {window}"

    # --- one release ------------------------------------------------------------------------------

    async def _check(self, watched: _Watched, answers: _Newest) -> tuple[Sighting | None, str]:
        """Note the registry's newest release; return the next release and why it has to wait."""
        container, history = watched.container, self._get_history(watched)
        foreign = frozenset(key for key, why in history.failures.items() if why == NO_PLATFORM)
        question = watched.reference, watched.rule.tags, foreign
        if question not in answers:
            answers[question] = await self._ask_registry(watched, foreign)
        newest, allowed, advice = answers[question]
        history.sightings = seen = rules.note_newest(history.sightings, newest, allowed)
        await self._heed_rollback(watched)
        running = await self.workers.run(self._list_digests, watched, container.image_id)
        if history.untagged and history.untagged.digest in running:
            await self._move_tag(watched, history.untagged)
        newer = rules.list_newer(seen, running, container.created_ns)
        if running and history.sightings is seen:
            history.sightings = seen[-len(newer) - 1 :]
        await self._save(watched)
        release, why_not = rules.choose_release(
            newer, history.failures, watched.rule.cooldown_ns, gotime.now_ns()
        )
        return release, why_not if release else advice or why_not

    async def _ask_registry(
        self, watched: _Watched, foreign: Collection[Digest]
    ) -> tuple[Sighting, Collection[str], str]:
        """Return the newest release that isn't `foreign`, the allowed tags, and any advice."""
        reference, credentials = watched.reference, await self._read_credentials(watched)
        tags, advice = [present := reference.tag or ""], ""
        if pattern := watched.rule.tags:
            offered = await self.releases.fetch_tags(reference, credentials)
            tags = await self.workers.run(list_allowed_tags, pattern, present, offered) or tags
            if tags == [present]:
                rule = watched.container.own_labels[UPDATE]
                advice = await self.workers.run(advise_rule, rule, present, offered)
        while True:
            digest = await self.releases.fetch_digest(reference.with_tag(tags[-1]), credentials)
            if digest not in foreign or len(tags) == 1:
                now_ns = gotime.now_ns()
                return Sighting(tags[-1], digest, now_ns, now_ns), set(tags), advice
            tags.pop()

    async def _read_credentials(self, watched: _Watched) -> Credentials:
        file, domain = self.settings().logins, watched.reference.domain
        return await self.workers.run(read_credentials, file, domain)

    def _list_digests(self, watched: _Watched, image_id: str) -> set[Digest]:
        """Return the sighted digests that are known to mean an image. Blocks."""
        found = set[Digest]()
        for one in self._get_history(watched).sightings:
            named = self.images.find_named(watched.reference.with_digest(one.digest))
            images = [named.image, *self.images.companions(named)] if named else []
            if any(image.id == image_id for image in images):
                found.add(one.digest)
        return found

    async def _heed_rollback(self, watched: _Watched) -> None:
        """Ban the release that the container's last change has rolled back, and take its tag."""
        container, history = watched.container, self._get_history(watched)
        changes = self.installer.replacer.histories.list_changes(name_history(container))
        left = [
            (each.Command, one.Images[0])
            for each in changes
            for one in each.Replaced
            if one.Name == container.name
        ]
        if not left or left[-1][0] != "rollback" or left[-1][1] == container.image_id:
            return
        if (
            banned := await self.workers.run(self._list_digests, watched, left[-1][1])
            - history.failures.keys()
        ):
            named = await self.workers.run(self.images.find_named, watched.reference)
            if named and named.image.id == left[-1][1]:  # or the next `up` would install it again
                await self.tagger.tag(
                    container.image_id, watched.reference.name, watched.reference.tag or ""
                )
            history.failures |= dict.fromkeys(banned, "it was rolled back")
            await self._save(watched)

    async def _update(self, members: list[_Watched], release: Sighting) -> None:
        first, names = members[0], {one.container.name for one in members}
        self._updating |= names
        try:
            old = await self.workers.run(self.images.get, first.container.image_id)
            new = await self._pull(first, release, old.spec.platform)
            # Only the index may have changed, and the pull may have outlasted the window.
            due = [
                one
                for one in members
                if one.container.image_id != new.id and not self._explain_wait(one)
            ]
            for one in due:
                history = self._get_history(one)
                history.untagged, history.begun_ns = release, history.begun_ns or gotime.now_ns()
                await self._save(one)
            if due:
                on_switch = partial(self._move_tag, due[0], release)
                ready = Release(release.tag, release.digest, new.id, first.is_same, on_switch)
                await self.installer.install([one.container.id for one in due], ready)
                log.info(
                    fields(
                        "update.installed",
                        name=first.container.name,
                        tag=release.tag,
                        digest=release.digest,
                    )
                )
        except (PlatformMissing, PlatformMismatch):
            await self._ban(members, release, NO_PLATFORM)
            self._pushed.add(first.subject)  # a lower tag may have it
        except ReplaceFailed as error:
            if not _is_disk_full(error):  # which is no fault of the release
                down = "; the old version didn't get ready again" if error.is_down else ""
                await self._ban(members, release, error.reason + down)
            facts = {"digest": release.digest, "reason": error.reason}
            for one in members:
                self.publish(self.registry.find(one.container.id), "auto_update_failed", **facts)
            raise
        finally:
            self._updating -= names

    async def _ban(self, members: list[_Watched], release: Sighting, reason: str) -> None:
        for one in members:
            self._get_history(one).failures[release.digest] = reason
            await self._save(one)

    async def _pull(self, watched: _Watched, release: Sighting, platform: Platform) -> Image:
        """Pull a release by its digest; forget it if the registry no longer has it."""
        pinned = watched.reference.without_tag().with_digest(release.digest)
        credentials = await self._read_credentials(watched)
        steps = self.puller.pull_reference(pinned, platform=platform, credentials=credentials)
        try:
            async with aclosing(steps):
                async for _ in steps:
                    pass
        except ErrorAnswer as error:
            self.releases.note_refusal(pinned.domain, error)
            raise
        except ManifestMissing:
            history = self._get_history(watched)
            history.sightings = [one for one in history.sightings if one.digest != release.digest]
            raise
        return await self.workers.run(self.images.resolve, str(pinned), platform)

    async def _move_tag(self, watched: _Watched, release: Sighting) -> None:
        await self.tagger.tag(
            f"{watched.reference.name}@{release.digest}", watched.reference.name, release.tag
        )
        self._get_history(watched).untagged = None
        await self._save(watched)


def _is_disk_full(error: BaseException | None) -> bool:
    if isinstance(error, NoSpace) or (isinstance(error, OSError) and is_full(error)):
        return True
    return error is not None and _is_disk_full(error.__cause__)
