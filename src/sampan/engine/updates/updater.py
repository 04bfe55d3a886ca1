"""Update the images of containers that have the label `org.sampan.update`.

    ask the registry -> note the sighting -> choose -> pull by digest -> replace -> move the tag

The replacement (engine/replacement) is the commit point, and undoes itself. The local tag moves
only afterwards, so it never names an image that failed or is still cooling down.

The replicas of a Compose service form one *subject*, with one stored history; any other container
is a subject by its name. Each subject is checked in a task of its own, so that a slow registry
delays no other. Containers are replaced one at a time.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Collection, Sequence
from contextlib import aclosing, suppress
from pathlib import Path

import msgspec
from msgspec import field
from msgspec.structs import replace

from sampan.engine.containers.create.validate import parse_container_mode
from sampan.engine.containers.record import Container
from sampan.engine.containers.verb import ContainerVerb
from sampan.engine.images.remote.pull import Puller
from sampan.engine.images.tag import Tagger
from sampan.engine.replacement.replacer import ReplaceOptions, Replacer
from sampan.engine.replacement.undo import ReplaceFailed
from sampan.engine.updates import rules
from sampan.engine.updates.reconnect import list_names
from sampan.engine.updates.releases import Releases, read_credentials
from sampan.engine.updates.rules import Sighting, UpdateRule
from sampan.errors import SampanError, Unsupported
from sampan.lib.go import gotime
from sampan.lib.ids import ContainerId, short
from sampan.lib.labels import COMPOSE, TASK_LABEL, UPDATE
from sampan.lib.log import fields
from sampan.oci.digest import Digest
from sampan.oci.platform import Platform
from sampan.oci.reference import Reference, parse_reference
from sampan.registry.failures import ErrorAnswer
from sampan.registry.keychain import Credentials
from sampan.registry.resolver import ManifestMissing
from sampan.store.images import Image, ImageStore
from sampan.store.metadata import Documents
from sampan.store.trees.members import NoSpace, is_full
from sampan.wire.containers import CreateRequest, NetworkingRequest

log = logging.getLogger(__name__)

TICK_S = 60.0
RECONNECTED_S = 120.0  # for a container whose network's owner has just been replaced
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
    """The stored document of a subject. `untagged` is a release whose tag is yet to move."""

    checked_ns: int = 0
    sightings: list[Sighting] = []
    failures: dict[Digest, str] = {}
    untagged: Sighting | None = None


class _Watched(msgspec.Struct, frozen=True):
    container: Container
    subject: str
    reference: Reference  # with a tag, without a digest
    rule: UpdateRule


_Newest = dict[object, tuple[Sighting, Collection[str]]]  # a round's answers, with the allowed tags


class ImageUpdater(ContainerVerb, kw_only=True):
    settings: Callable[[], UpdateSettings]
    releases: Releases
    images: ImageStore
    puller: Puller
    tagger: Tagger
    replacer: Replacer
    documents: Documents
    _histories: dict[str, _History] = field(default_factory=dict)
    _problems: dict[ContainerId, str] = field(default_factory=dict)  # of the last attempt
    _pushed: set[str] = field(default_factory=set)  # subjects
    _active: set[str] = field(default_factory=set)
    _updating: set[str] = field(default_factory=set)  # containers' names
    _loaded: asyncio.Event = field(default_factory=asyncio.Event)
    _saving: asyncio.Lock = field(default_factory=asyncio.Lock)
    _replacing: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def run(self) -> None:
        """Load the histories, then check the subjects whenever they are due."""
        for subject, body in await self.workers.run(self.documents.all):
            history = msgspec.json.decode(body, type=_History)
            last_ns = max([history.checked_ns, *(one.last_ns for one in history.sightings)])
            if last_ns + KEPT_NS > gotime.now_ns():
                self._histories[subject] = history
            else:
                await self.workers.run(self.documents.remove, subject)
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
                status = status or _explain_wait(watched) or self._explain_due(watched)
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
        now_ns, subjects = gotime.now_ns(), dict[str, list[_Watched]]()
        for one in self._list_watched():
            is_recent = (
                0 <= now_ns - self._get_history(one).checked_ns < self.settings().interval_ns
            )
            is_due = one.subject in self._pushed or not is_recent
            if is_due and one.subject not in self._active and not _explain_wait(one):
                subjects.setdefault(one.subject, []).append(one)
        for subject, members in subjects.items():
            self._pushed.discard(subject)
            self._active.add(subject)
            self._get_history(members[0]).checked_ns = now_ns
            self.background.spawn(self._attend(members), what=f"update {subject}")

    async def _attend(self, members: list[_Watched]) -> None:
        answers: _Newest = {}
        try:
            for watched in members:
                try:
                    release, why_not = await self._check(watched, answers)
                    if release and not why_not:
                        await self._update(watched, release)
                except SampanError as error:
                    self._note_problem(watched.container, error)
        finally:
            self._active.discard(members[0].subject)
        if members[0].subject in self._pushed:
            self._begin_due()

    # --- one container ----------------------------------------------------------------------------

    async def _check(self, watched: _Watched, answers: _Newest) -> tuple[Sighting | None, str]:
        """Note the registry's newest release; return the next release and why it has to wait."""
        container, history = watched.container, self._get_history(watched)
        question = watched.reference, watched.rule.tags
        if question not in answers:
            answers[question] = await self._ask_registry(watched)
        history.sightings = seen = rules.note_newest(history.sightings, *answers[question])
        running = await self.workers.run(self._list_running_digests, watched, seen)
        if history.untagged and history.untagged.digest in running:
            await self._move_tag(watched, history.untagged)
        newer = rules.list_newer(seen, running, container.created_ns)
        if running and history.sightings is seen:
            history.sightings = seen[-len(newer) - 1 :]
        await self._save(watched)
        cooldown_ns = watched.rule.cooldown_ns
        return rules.choose_release(newer, history.failures, cooldown_ns, gotime.now_ns())

    async def _ask_registry(self, watched: _Watched) -> tuple[Sighting, Collection[str]]:
        reference, credentials = watched.reference, await self._read_credentials(watched)
        tags = [reference.tag or ""]
        if pattern := watched.rule.tags:
            offered = await self.releases.fetch_tags(reference, credentials)
            tags = rules.list_allowed_tags(pattern, tags[0], offered) or tags
        digest = await self.releases.fetch_digest(reference.with_tag(tags[-1]), credentials)
        now_ns = gotime.now_ns()
        return Sighting(tags[-1], digest, now_ns, now_ns), set(tags)

    async def _read_credentials(self, watched: _Watched) -> Credentials:
        file, domain = self.settings().logins, watched.reference.domain
        return await self.workers.run(read_credentials, file, domain)

    def _list_running_digests(self, watched: _Watched, seen: Sequence[Sighting]) -> set[str]:
        """Return the sighted digests that are known to mean the container's image. Blocks."""
        found = set[str]()
        for one in seen:
            named = self.images.find_named(watched.reference.with_digest(one.digest))
            images = [named.image, *self.images.companions(named)] if named else []
            if any(image.id == watched.container.image_id for image in images):
                found.add(one.digest)
        return found

    async def _update(self, watched: _Watched, release: Sighting) -> None:
        name, history = watched.container.name, self._get_history(watched)
        self._updating.add(name)
        try:
            old = await self.workers.run(self.images.get, watched.container.image_id)
            new = await self._pull(watched, release, old.spec.platform)
            if new.id == old.id:  # only the index, or another platform, has changed
                return
            async with self._replacing:
                await self._replace(watched, release, new)
        except ReplaceFailed as error:
            if not _is_disk_full(error):  # which is no fault of the release
                history.failures[release.digest] = error.reason
                await self._save(watched)
            facts = {"digest": release.digest, "reason": error.reason}
            self.publish(self.registry.find(watched.container.id), "auto_update_failed", **facts)
            raise
        finally:
            self._updating.discard(name)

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

    async def _replace(self, watched: _Watched, release: Sighting, new: Image) -> None:
        identifier = watched.container.id
        await self.live.starts.until(lambda: self._is_connected(identifier), RECONNECTED_S)
        self._get_history(watched).untagged = release
        await self._save(watched)
        container = self.registry.get(identifier)
        if _explain_wait(replace(watched, container=container)):  # the pull took its time
            return
        request = _repeat_request(container, watched.reference, release.tag, new)

        async def hear_stage(stage: str, _container: Container, _detail: str) -> None:
            if stage == "switched":  # before the drain, in which an `up` would see the old tag
                with suppress(SampanError):  # the next check tries again
                    await self._move_tag(watched, release)

        options = ReplaceOptions(image_id=new.id, listener=hear_stage)
        heir = await self.replacer.replace(identifier, request, options)
        log.info(fields("update.installed", name=heir.name, tag=release.tag, digest=release.digest))
        self.publish(heir, "auto_update", digest=release.digest, previous=container.image_id)

    def _is_connected(self, identifier: ContainerId) -> bool:
        one = self.registry.get(identifier)
        owner = parse_container_mode(one.host.NetworkMode)
        return not owner or bool(
            self.registry.find(owner) and not (one.share and one.share.reconnecting)
        )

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


def _repeat_request(
    container: Container, present: Reference, tag: str, new: Image
) -> CreateRequest:
    """Return the container's request for another image, with today's limits and networks."""
    assert container.request is not None
    name, labels = container.image_name, dict(container.own_labels)
    if tag != present.tag:
        name = present.with_tag(tag).familiar
    elif labels.get(f"{COMPOSE}image") == container.image_id:  # still the tag in Compose's file
        labels[f"{COMPOSE}image"] = new.id
    endpoints = {network: one.asked for network, one in container.networks.items()}
    return msgspec.structs.replace(
        container.request,
        Image=name,
        Labels=labels,
        HostConfig=container.host,
        NetworkingConfig=NetworkingRequest(EndpointsConfig=endpoints),
    )


def _explain_wait(watched: _Watched) -> str:
    """Return why a container can't be updated at this moment; "" if it can."""
    state, window, now = watched.container.state, watched.rule.window, time.localtime()
    if not state.running or state.paused:
        return f"waits: the container is {state.status}"
    return (
        ""
        if rules.is_open(window, now.tm_hour * 60 + now.tm_min)
        else f"waits for the window {window}"
    )
