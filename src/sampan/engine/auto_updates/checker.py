"""Find a container's next release, and store each subject's seen releases, bans and errors."""

import asyncio
from collections.abc import Callable, Collection
from contextlib import aclosing
from enum import StrEnum
from pathlib import Path

import msgspec
from msgspec import field

from sampan.engine.auto_updates import rules
from sampan.engine.auto_updates.releases import Releases, read_credentials
from sampan.engine.auto_updates.rules import Sighting
from sampan.engine.auto_updates.watched import Watched, name_subject
from sampan.engine.containers.record import Container
from sampan.engine.images.remote.pull import Puller
from sampan.engine.images.tag import Tagger
from sampan.engine.updates.history import ProjectHistories
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime
from sampan.lib.labels import UPDATE
from sampan.lib.structs import Collaborator
from sampan.lib.units import NANOS
from sampan.oci.digest import Digest
from sampan.oci.platform import Platform
from sampan.oci.reference import Reference
from sampan.oci.tags import advise_rule, list_allowed_tags
from sampan.registry.failures import ErrorAnswer
from sampan.registry.keychain import Credentials
from sampan.registry.resolver import ManifestMissing
from sampan.store.images import Image, ImageStore
from sampan.store.metadata import Documents

KEPT_NS = 90 * 86400 * NANOS  # for the history of a subject that no longer exists
CHECK = "check"
INSTALL = "install"


class BanCause(StrEnum):
    """The ban reasons that affect later checks.

    The values are stored, so they must never be reworded.
    """

    NO_PLATFORM = "it has no image for this platform"
    ROLLED_BACK = "it was rolled back"


class SubjectFault(msgspec.Struct, frozen=True):
    """An error that the user must fix; cleared when its step, CHECK or INSTALL, succeeds."""

    step: str
    message: str


class SubjectHistory(msgspec.Struct):
    """The stored document of a subject."""

    checked_ns: int = 0
    sightings: list[Sighting] = []
    failures: dict[Digest, str] = {}  # the banned releases, each with the reason
    untagged: Sighting | None = None  # a release whose tag is yet to move
    begun_ns: int = 0  # start of an update whose dependants are yet to be restarted
    stopped: set[str] = set()  # the replicas that this update has stopped
    fault: SubjectFault | None = None
    group: str = ""  # unaffected by renames

    def list_banned(self, cause: BanCause) -> set[Digest]:
        return {digest for digest, reason in self.failures.items() if reason == cause}


class RegistryAnswer(msgspec.Struct, frozen=True):
    newest: Sighting
    allowed_tags: Collection[str]
    advice: str  # a hint for the user if the rule matches no other tag


RoundAnswers = dict[object, RegistryAnswer]  # caches registry queries for one round


class ReleaseChecker(Collaborator, kw_only=True):
    """Finds releases, pulls them, and stores each subject's history.

    `find_logins` returns the path of the engine's config.json.
    """

    find_logins: Callable[[], Path]
    projects: ProjectHistories
    workers: Workers
    releases: Releases
    images: ImageStore
    puller: Puller
    tagger: Tagger
    documents: Documents
    _histories: dict[str, SubjectHistory] = field(default_factory=dict)
    _new_names: dict[str, str] = field(default_factory=dict)  # of renamed containers, by lineage
    _saving: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def load(self) -> None:
        """Load the stored histories that aren't in memory yet, and delete expired ones."""
        for subject, body in await self.workers.run(self.documents.all):
            history = msgspec.json.decode(body, type=SubjectHistory)
            sighted_ns = [sighting.last_ns for sighting in history.sightings]
            last_ns = max([history.checked_ns, *sighted_ns])
            if last_ns + KEPT_NS > gotime.now_ns():
                self._histories.setdefault(subject, history)
            else:
                await self.workers.run(self.documents.remove, subject)

    def get_history(self, watched: Watched) -> SubjectHistory:
        """Return the subject's mutable history, creating it in memory if needed."""
        return self._histories.setdefault(self._find_subject(watched), SubjectHistory())

    def _find_subject(self, watched: Watched) -> str:
        """Return a container's subject as it is now: an update may outlast a `rename`."""
        name = self._new_names.get(watched.container.history_key)
        return name_subject(name, watched.reference) if name else watched.subject

    async def save(self, watched: Watched) -> None:
        async with self._saving:
            history = self.get_history(watched)
            history.group = watched.group
            body = msgspec.json.encode(history)
            await self.workers.run(self.documents.put, self._find_subject(watched), body)

    async def follow_missed_rename(self, watched: Watched) -> None:
        """Move a standalone container's history if the last daemon exited during a rename."""
        subjects = [key for key, kept in self._histories.items() if kept.group == watched.group]
        if subjects and watched.subject not in subjects and not watched.container.project:
            await self.follow_rename(watched, subjects[0].partition(" ")[0])

    async def follow_rename(self, watched: Watched, old_name: str) -> None:
        """Move a standalone container's history to its new name, freeing the old name."""
        self._new_names[watched.container.history_key] = watched.container.name
        old_subject = name_subject(old_name, watched.reference)
        history = self._histories.pop(old_subject, None)
        if history is None:
            return
        self._histories[watched.subject] = history
        await self.save(watched)
        async with self._saving:
            if old_subject not in self._histories:
                await self.workers.run(self.documents.remove, old_subject)

    async def set_fault(self, watched: Watched, fault: SubjectFault | None) -> None:
        """Set or clear the subject's error, and save the history if that changed it."""
        history = self.get_history(watched)
        if history.fault != fault:
            history.fault = fault
            await self.save(watched)

    async def check(self, watched: Watched, answers: RoundAnswers) -> tuple[Sighting | None, str]:
        """Query the registry; return the next release and why it must wait.

        Saves the history, bans a rolled back release, and completes a pending move of the local
        tag.
        """
        history = self.get_history(watched)
        foreign = frozenset(history.list_banned(BanCause.NO_PLATFORM))
        question = (watched.reference, watched.rule.tags, foreign)
        if question not in answers:
            answers[question] = await self._ask_registry(watched, foreign)
        answer = answers[question]
        seen = rules.note_newest(history.sightings, answer.newest, answer.allowed_tags)
        history.sightings = seen
        await self.heed_rollback(watched)
        running = await self._list_digests(watched, watched.container.image_id)
        if history.untagged and history.untagged.digest in running:
            await self.move_tag(watched, history.untagged)
        newer = rules.list_newer(seen, running, watched.container.created_ns)
        if running and history.sightings is seen:  # forget the releases before the running one
            history.sightings = seen[-len(newer) - 1 :]
        await self.save(watched)
        release, why_not = self._choose(watched, newer)
        if release is None:
            return None, answer.advice or why_not
        return release, why_not

    async def recall(self, watched: Watched) -> tuple[Sighting | None, str]:
        """Return the next release and why it must wait, based on earlier checks."""
        history = self.get_history(watched)
        if not history.sightings:
            return None, "not checked yet"
        running = await self._list_digests(watched, watched.container.image_id)
        newer = rules.list_newer(history.sightings, running, watched.container.created_ns)
        return self._choose(watched, newer)

    def _choose(self, watched: Watched, newer: list[Sighting]) -> tuple[Sighting | None, str]:
        failures = self.get_history(watched).failures
        return rules.choose_release(newer, failures, watched.rule.cooldown_ns, gotime.now_ns())

    async def _ask_registry(self, watched: Watched, foreign: Collection[Digest]) -> RegistryAnswer:
        """Query the newest release that the rule allows, skipping `other_platform` digests."""
        reference = watched.reference
        credentials = await self._read_credentials(reference)
        present = reference.tag or ""
        tags = [present]
        advice = ""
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
                return RegistryAnswer(Sighting(tags[-1], digest, now_ns, now_ns), set(tags), advice)
            tags.pop()

    async def _read_credentials(self, name: Reference) -> Credentials:
        return await self.workers.run(read_credentials, self.find_logins(), name.domain)

    async def _list_digests(self, watched: Watched, image_id: str) -> set[Digest]:
        """Return the sighted digests that resolve locally to the image."""

        def means_image(digest: Digest) -> bool:
            named = self.images.find_named(watched.reference.with_digest(digest))
            images = [named.image, *self.images.companions(named)] if named else []
            return any(image.id == image_id for image in images)

        sighted = [sighting.digest for sighting in self.get_history(watched).sightings]
        return await self.workers.run(lambda: set(filter(means_image, sighted)))

    async def heed_rollback(self, watched: Watched) -> None:
        """Ban the release that the container's last change rolled back, and move the tag back.

        Also lifts the rollback ban of the running release.
        """
        container = watched.container
        left_image = self._find_rolled_back(container)
        if left_image is None:
            return
        history = self.get_history(watched)
        banned = await self._list_digests(watched, left_image) - history.failures.keys()
        running = await self._list_digests(watched, container.image_id)
        # A second rollback undoes the first.
        returned = running & history.list_banned(BanCause.ROLLED_BACK)
        if not banned and not returned:
            return
        reference = watched.reference
        named = await self.workers.run(self.images.find_named, reference)
        if named and named.image.id == left_image:  # or the next `up` would install it again
            await self.tagger.tag(container.image_id, reference.name, reference.tag or "")
        kept = {key: why for key, why in history.failures.items() if key not in returned}
        history.failures = kept | dict.fromkeys(banned, BanCause.ROLLED_BACK)
        await self.save(watched)

    def _find_rolled_back(self, container: Container) -> str | None:
        """Return the image that the container's last change replaced, if that was a rollback."""
        for change in reversed(self.projects.list_changes(container.history_key)):
            for replaced in change.Replaced:
                if replaced.Name == container.name or not container.project:  # it may be renamed
                    image = replaced.Images[0]
                    is_left = change.Command == "rollback" and image != container.image_id
                    return image if is_left else None
        return None

    async def ban(self, members: list[Watched], release: Sighting, reason: str) -> None:
        """Ban the release for each member, and save their histories."""
        for member in members:
            self.get_history(member).failures[release.digest] = reason
            await self.save(member)

    async def pull(self, watched: Watched, release: Sighting) -> Image:
        """Pull a release for the container's platform; forget it if the registry has lost it."""
        present = await self.workers.run(self.images.get, watched.container.image_id)
        platform = present.spec.platform
        pinned = watched.reference.without_tag().with_digest(release.digest)
        try:
            await self.pull_named(pinned, platform)
        except ErrorAnswer as error:
            self.releases.note_refusal(pinned.domain, error)
            raise
        except ManifestMissing:
            history = self.get_history(watched)
            history.sightings = [
                kept for kept in history.sightings if kept.digest != release.digest
            ]
            raise
        return await self.workers.run(self.images.resolve, str(pinned), platform)

    async def pull_named(self, name: Reference, platform: Platform | None = None) -> None:
        credentials = await self._read_credentials(name)
        steps = self.puller.pull_reference(name, platform=platform, credentials=credentials)
        async with aclosing(steps):
            async for _ in steps:
                pass

    async def move_tag(self, watched: Watched, release: Sighting) -> None:
        """Point the local tag at the release, and clear the pending move in the history."""
        await self.tagger.tag(
            f"{watched.reference.name}@{release.digest}", watched.reference.name, release.tag
        )
        self.get_history(watched).untagged = None
        await self.save(watched)
