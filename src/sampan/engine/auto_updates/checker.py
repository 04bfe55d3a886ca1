"""Find a container's next release, and keep what is known of releases: sightings and bans.

The replicas of a Compose service form one *subject*, with one stored history; any other container
is a subject by its name.
"""

import asyncio
from collections.abc import Callable, Collection
from contextlib import aclosing
from pathlib import Path

import msgspec
from msgspec import field

from sampan.engine.auto_updates import rules
from sampan.engine.auto_updates.releases import Releases, read_credentials
from sampan.engine.auto_updates.rules import Sighting, UpdateRule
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
from sampan.oci.reference import Reference, parse_reference
from sampan.oci.tags import advise_rule, list_allowed_tags
from sampan.registry.failures import ErrorAnswer
from sampan.registry.keychain import Credentials
from sampan.registry.resolver import ManifestMissing
from sampan.store.images import Image, ImageStore
from sampan.store.metadata import Documents

KEPT_NS = 90 * 86400 * NANOS  # the history of a subject that no longer exists
NO_PLATFORM = "it has no image for this platform"
_ROLLED_BACK = "it was rolled back"


class SubjectHistory(msgspec.Struct):
    """The stored document of a subject. `untagged` is a release whose tag is yet to move.

    `begun_ns` is the beginning of an update whose dependants are yet to be restarted.
    """

    checked_ns: int = 0
    sightings: list[Sighting] = []
    failures: dict[Digest, str] = {}
    untagged: Sighting | None = None
    begun_ns: int = 0
    stopped: set[str] = set()  # the replicas that it has stopped


class Watched(msgspec.Struct, frozen=True):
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


RoundAnswers = dict[object, tuple[Sighting, Collection[str], str]]  # a round's answers


class ReleaseChecker(Collaborator, kw_only=True):
    """`find_logins` returns the path of the engine's config.json."""

    find_logins: Callable[[], Path]
    projects: ProjectHistories
    workers: Workers
    releases: Releases
    images: ImageStore
    puller: Puller
    tagger: Tagger
    documents: Documents
    _histories: dict[str, SubjectHistory] = field(default_factory=dict)
    _saving: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def load(self) -> None:
        """Read the stored histories that aren't known yet."""
        for subject, body in await self.workers.run(self.documents.all):
            history = msgspec.json.decode(body, type=SubjectHistory)
            last_ns = max([history.checked_ns, *(one.last_ns for one in history.sightings)])
            if last_ns + KEPT_NS > gotime.now_ns():
                self._histories.setdefault(subject, history)
            else:
                await self.workers.run(self.documents.remove, subject)

    def get_history(self, watched: Watched) -> SubjectHistory:
        return self._histories.setdefault(watched.subject, SubjectHistory())

    async def save(self, watched: Watched) -> None:
        async with self._saving:
            body = msgspec.json.encode(self.get_history(watched))
            await self.workers.run(self.documents.put, watched.subject, body)

    async def check(self, watched: Watched, answers: RoundAnswers) -> tuple[Sighting | None, str]:
        """Note the registry's newest release; return the next release and why it has to wait."""
        container, history = watched.container, self.get_history(watched)
        foreign = frozenset(key for key, why in history.failures.items() if why == NO_PLATFORM)
        question = watched.reference, watched.rule.tags, foreign
        if question not in answers:
            answers[question] = await self._ask_registry(watched, foreign)
        newest, allowed, advice = answers[question]
        history.sightings = seen = rules.note_newest(history.sightings, newest, allowed)
        await self.heed_rollback(watched)
        running = await self.workers.run(self._list_digests, watched, container.image_id)
        if history.untagged and history.untagged.digest in running:
            await self.move_tag(watched, history.untagged)
        newer = rules.list_newer(seen, running, container.created_ns)
        if running and history.sightings is seen:
            history.sightings = seen[-len(newer) - 1 :]
        await self.save(watched)
        release, why_not = rules.choose_release(
            newer, history.failures, watched.rule.cooldown_ns, gotime.now_ns()
        )
        return release, why_not if release else advice or why_not

    async def recall(self, watched: Watched) -> tuple[Sighting | None, str]:
        """Return the next release and why it has to wait, by the earlier checks."""
        container, history = watched.container, self.get_history(watched)
        if not history.sightings:
            return None, "not checked yet"
        running = await self.workers.run(self._list_digests, watched, container.image_id)
        newer = rules.list_newer(history.sightings, running, container.created_ns)
        cooldown_ns = watched.rule.cooldown_ns
        return rules.choose_release(newer, history.failures, cooldown_ns, gotime.now_ns())

    async def _ask_registry(
        self, watched: Watched, foreign: Collection[Digest]
    ) -> tuple[Sighting, Collection[str], str]:
        """Return the newest release that isn't `foreign`, the allowed tags, and any advice."""
        reference, credentials = watched.reference, await self._read_credentials(watched.reference)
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

    async def _read_credentials(self, name: Reference) -> Credentials:
        return await self.workers.run(read_credentials, self.find_logins(), name.domain)

    def _list_digests(self, watched: Watched, image_id: str) -> set[Digest]:
        """Return the sighted digests that are known to mean an image. Blocks."""
        found = set[Digest]()
        for one in self.get_history(watched).sightings:
            named = self.images.find_named(watched.reference.with_digest(one.digest))
            images = [named.image, *self.images.companions(named)] if named else []
            if any(image.id == image_id for image in images):
                found.add(one.digest)
        return found

    async def heed_rollback(self, watched: Watched) -> None:
        """Ban the release that the container's last change has rolled back, and take its tag."""
        container, history = watched.container, self.get_history(watched)
        changes = self.projects.list_changes(container.history_key)
        left = [
            (each.Command, one.Images[0])
            for each in changes
            for one in each.Replaced
            if one.Name == container.name
        ]
        if not left or left[-1][0] != "rollback" or left[-1][1] == container.image_id:
            return
        banned = await self.workers.run(self._list_digests, watched, left[-1][1])
        banned -= history.failures.keys()
        running = await self.workers.run(self._list_digests, watched, container.image_id)
        returned = {one for one in running if history.failures.get(one) == _ROLLED_BACK}
        if banned or returned:  # a second rollback undoes the first
            named = await self.workers.run(self.images.find_named, watched.reference)
            if named and named.image.id == left[-1][1]:  # or the next `up` would install it again
                await self.tagger.tag(
                    container.image_id, watched.reference.name, watched.reference.tag or ""
                )
            kept = {key: why for key, why in history.failures.items() if key not in returned}
            history.failures = kept | dict.fromkeys(banned, _ROLLED_BACK)
            await self.save(watched)

    async def ban(self, members: list[Watched], release: Sighting, reason: str) -> None:
        for one in members:
            self.get_history(one).failures[release.digest] = reason
            await self.save(one)

    async def pull(self, watched: Watched, release: Sighting, platform: Platform) -> Image:
        """Pull a release by its digest; forget it if the registry no longer has it."""
        pinned = watched.reference.without_tag().with_digest(release.digest)
        try:
            await self.pull_named(pinned, platform)
        except ErrorAnswer as error:
            self.releases.note_refusal(pinned.domain, error)
            raise
        except ManifestMissing:
            history = self.get_history(watched)
            history.sightings = [one for one in history.sightings if one.digest != release.digest]
            raise
        return await self.workers.run(self.images.resolve, str(pinned), platform)

    async def pull_named(self, name: Reference, platform: Platform | None = None) -> None:
        credentials = await self._read_credentials(name)
        steps = self.puller.pull_reference(name, platform=platform, credentials=credentials)
        async with aclosing(steps):
            async for _ in steps:
                pass

    async def move_tag(self, watched: Watched, release: Sighting) -> None:
        await self.tagger.tag(
            f"{watched.reference.name}@{release.digest}", watched.reference.name, release.tag
        )
        self.get_history(watched).untagged = None
        await self.save(watched)
