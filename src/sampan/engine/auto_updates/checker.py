"""Find a container's next release, and store each subject's seen releases, bans and errors."""

import asyncio
from collections.abc import Callable, Collection
from contextlib import aclosing
from enum import StrEnum
from pathlib import Path

import msgspec
from msgspec import field

from sampan.engine.auto_updates import rules
from sampan.engine.auto_updates.releases import ReleaseFetcher, read_credentials
from sampan.engine.auto_updates.rules import SeenRelease
from sampan.engine.auto_updates.watched import WatchedContainer, make_subject_key
from sampan.engine.containers.record import Container
from sampan.engine.images.remote.pull import Puller
from sampan.engine.images.tag import Tagger
from sampan.engine.updates.history.histories import ProjectHistories
from sampan.lib.concurrency.workers import Workers
from sampan.lib.go import gotime
from sampan.lib.structs import BaseComponent
from sampan.lib.units import NANOS
from sampan.oci.digest import Digest
from sampan.oci.platform import Platform
from sampan.oci.reference import Reference
from sampan.oci.tags import diagnose_rule, list_allowed_tags
from sampan.registry.failures import ErrorResponse
from sampan.registry.keychain import Credentials
from sampan.registry.resolver import RemoteManifestNotFound
from sampan.store.images import Image, ImageStore
from sampan.store.metadata import Documents
from sampan.wire.extensions.labels import UPDATE

HISTORY_RETENTION_NS = 90 * 86400 * NANOS  # for the history of a subject that no longer exists
CHECK_STEP = "check"
INSTALL_STEP = "install"


class BanCause(StrEnum):
    """The ban reasons that affect later checks.

    The values are stored, so they must never be reworded.
    """

    NO_PLATFORM = "it has no image for this platform"
    ROLLED_BACK = "it was rolled back"


class SubjectError(msgspec.Struct, frozen=True):
    """An error that the user must fix.

    The error is cleared when its step, CHECK_STEP or INSTALL_STEP, succeeds.
    """

    step: str
    message: str


class SubjectHistory(msgspec.Struct):
    """The stored document of a subject."""

    checked_ns: int = 0
    # The releases that were the registry's newest at some check, oldest first.
    seen_releases: list[SeenRelease] = field(name="sightings", default_factory=list)
    failures: dict[Digest, str] = {}  # the banned releases, each with the reason
    untagged: SeenRelease | None = None  # a release whose tag is yet to move
    # Start of an update whose dependants are yet to be restarted.
    started_ns: int = field(name="begun_ns", default=0)
    stopped: set[str] = set()  # the replicas that this update has stopped
    # The open error that the user must fix.
    error: SubjectError | None = field(name="fault", default=None)
    group: str = ""  # the key of the subject's group, which a rename doesn't change

    def list_banned(self, cause: BanCause) -> set[Digest]:
        return {digest for digest, reason in self.failures.items() if reason == cause}


class RegistryResult(msgspec.Struct, frozen=True):
    newest: SeenRelease
    allowed_tags: Collection[str]
    advice: str  # a hint for the user if the rule matches no other tag


RegistryCache = dict[object, RegistryResult]  # caches registry queries for one round


class ReleaseChecker(BaseComponent, kw_only=True):
    """Finds releases, pulls them, and stores each subject's history.

    `get_logins_path` returns the path of the engine's config.json.
    """

    get_logins_path: Callable[[], Path]
    projects: ProjectHistories
    workers: Workers
    releases: ReleaseFetcher
    images: ImageStore
    puller: Puller
    tagger: Tagger
    documents: Documents
    _histories: dict[str, SubjectHistory] = field(default_factory=dict)
    _new_names: dict[str, str] = field(default_factory=dict)  # of renamed containers, by lineage
    _save_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def load(self) -> None:
        """Load the stored histories that aren't in memory yet, and delete expired ones."""
        for subject, body in await self.workers.run(self.documents.list_all):
            history = msgspec.json.decode(body, type=SubjectHistory)
            seen_ns = [seen_release.last_ns for seen_release in history.seen_releases]
            last_ns = max([history.checked_ns, *seen_ns])
            if last_ns + HISTORY_RETENTION_NS > gotime.now_ns():
                self._histories.setdefault(subject, history)
            else:
                await self.workers.run(self.documents.remove, subject)

    def get_history(self, watched: WatchedContainer) -> SubjectHistory:
        """Return the subject's mutable history, creating it in memory if needed."""
        return self._histories.setdefault(self._find_subject(watched), SubjectHistory())

    def _find_subject(self, watched: WatchedContainer) -> str:
        """Return a container's subject as it is now: an update may outlast a `rename`."""
        name = self._new_names.get(watched.container.history_key)
        return make_subject_key(name, watched.reference) if name else watched.subject

    async def save(self, watched: WatchedContainer) -> None:
        """Store the subject's history, after setting its `group` from `watched`."""
        async with self._save_lock:
            history = self.get_history(watched)
            history.group = watched.group
            body = msgspec.json.encode(history)
            await self.workers.run(self.documents.put, self._find_subject(watched), body)

    async def follow_missed_rename(self, watched: WatchedContainer) -> None:
        """Move a standalone container's history if the last daemon exited during a rename."""
        subjects = [
            key for key, history in self._histories.items() if history.group == watched.group
        ]
        if subjects and watched.subject not in subjects and not watched.container.project:
            await self.follow_rename(watched, subjects[0].partition(" ")[0])

    async def follow_rename(self, watched: WatchedContainer, old_name: str) -> None:
        """Move a standalone container's history to its new name, freeing the old name."""
        self._new_names[watched.container.history_key] = watched.container.name
        old_subject = make_subject_key(old_name, watched.reference)
        history = self._histories.pop(old_subject, None)
        if history is None:
            return
        self._histories[watched.subject] = history
        await self.save(watched)
        async with self._save_lock:
            if old_subject not in self._histories:
                await self.workers.run(self.documents.remove, old_subject)

    async def set_error(self, watched: WatchedContainer, error: SubjectError | None) -> None:
        """Set or clear the subject's error, and save the history if that changed it."""
        history = self.get_history(watched)
        if history.error != error:
            history.error = error
            await self.save(watched)

    async def check(
        self, watched: WatchedContainer, cache: RegistryCache
    ) -> tuple[SeenRelease | None, str]:
        """Query the registry or `cache`; return the next release and why it must wait.

        Without a release, the text is the status or advice about the rule. Records the release,
        forgets the releases before the running one, and saves the history. Also bans a rolled back
        release, and completes a pending move of the local tag.
        """
        history = self.get_history(watched)
        other_platform = frozenset(history.list_banned(BanCause.NO_PLATFORM))
        cache_key = (watched.reference, watched.rule.tags, other_platform)
        if cache_key not in cache:
            cache[cache_key] = await self._query_registry(watched, other_platform)
        result = cache[cache_key]
        seen_releases = rules.add_newest(history.seen_releases, result.newest, result.allowed_tags)
        history.seen_releases = seen_releases
        await self.handle_rollback(watched)
        running = await self._list_digests(watched, watched.container.image_id)
        if history.untagged and history.untagged.digest in running:
            await self.move_tag(watched, history.untagged)
        newer = rules.list_newer(seen_releases, running, watched.container.created_ns)
        # Forget the releases before the running one.
        if running and history.seen_releases is seen_releases:
            history.seen_releases = seen_releases[-len(newer) - 1 :]
        await self.save(watched)
        release, wait_reason = self._choose_release(watched, newer)
        if release is None:
            return None, result.advice or wait_reason
        return release, wait_reason

    async def find_cached_release(
        self, watched: WatchedContainer
    ) -> tuple[SeenRelease | None, str]:
        """Return the next release and why it must wait, based on earlier checks.

        Returns (None, "not checked yet") if no release was ever seen.
        """
        history = self.get_history(watched)
        if not history.seen_releases:
            return None, "not checked yet"
        running = await self._list_digests(watched, watched.container.image_id)
        newer = rules.list_newer(history.seen_releases, running, watched.container.created_ns)
        return self._choose_release(watched, newer)

    def _choose_release(
        self, watched: WatchedContainer, newer: list[SeenRelease]
    ) -> tuple[SeenRelease | None, str]:
        failures = self.get_history(watched).failures
        return rules.choose_release(newer, failures, watched.rule.cooldown_ns, gotime.now_ns())

    async def _query_registry(
        self, watched: WatchedContainer, other_platform: Collection[Digest]
    ) -> RegistryResult:
        """Query the newest release that the rule allows, skipping `other_platform` digests.

        The lowest allowed tag is never skipped. If a tag pattern matches no other tag, the result
        has advice.
        """
        reference = watched.reference
        credentials = await self._read_credentials(reference)
        current_tag = reference.tag or ""
        tags = [current_tag]
        advice = ""
        if pattern := watched.rule.tags:
            registry_tags = await self.releases.fetch_tags(reference, credentials)
            tags = (
                await self.workers.run(list_allowed_tags, pattern, current_tag, registry_tags)
                or tags
            )
            if tags == [current_tag]:
                rule = watched.container.control_labels[UPDATE]
                advice = await self.workers.run(diagnose_rule, rule, current_tag, registry_tags)
        while True:
            digest = await self.releases.fetch_digest(reference.with_tag(tags[-1]), credentials)
            if digest not in other_platform or len(tags) == 1:
                now_ns = gotime.now_ns()
                return RegistryResult(
                    SeenRelease(tags[-1], digest, now_ns, now_ns), set(tags), advice
                )
            tags.pop()

    async def _read_credentials(self, name: Reference) -> Credentials:
        return await self.workers.run(read_credentials, self.get_logins_path(), name.domain)

    async def _list_digests(self, watched: WatchedContainer, image_id: str) -> set[Digest]:
        """Return the sighted digests that resolve locally to the image."""

        def resolves_to_image(digest: Digest) -> bool:
            named = self.images.find_named(watched.reference.with_digest(digest))
            images = [named.image, *self.images.list_other_platforms(named)] if named else []
            return any(image.id == image_id for image in images)

        seen = [seen_release.digest for seen_release in self.get_history(watched).seen_releases]
        return await self.workers.run(lambda: set(filter(resolves_to_image, seen)))

    async def handle_rollback(self, watched: WatchedContainer) -> None:
        """Ban the release that the container's last change rolled back, and move the tag back.

        Also lifts the rollback ban of the running release.
        """
        container = watched.container
        rolled_back_image = self._find_rolled_back_image(container)
        if rolled_back_image is None:
            return
        history = self.get_history(watched)
        banned = await self._list_digests(watched, rolled_back_image) - history.failures.keys()
        running = await self._list_digests(watched, container.image_id)
        # A second rollback undoes the first.
        unbanned = running & history.list_banned(BanCause.ROLLED_BACK)
        if not banned and not unbanned:
            return
        reference = watched.reference
        named = await self.workers.run(self.images.find_named, reference)
        if named and named.image.id == rolled_back_image:  # or the next `up` would install it again
            await self.tagger.tag(container.image_id, reference.name, reference.tag or "")
        retained = {key: reason for key, reason in history.failures.items() if key not in unbanned}
        history.failures = retained | dict.fromkeys(banned, BanCause.ROLLED_BACK)
        await self.save(watched)

    def _find_rolled_back_image(self, container: Container) -> str | None:
        """Return the image that the container's last change replaced, if that was a rollback."""
        for change in reversed(self.projects.list_changes(container.history_key)):
            for replaced in change.Replaced:
                if replaced.Name == container.name or not container.project:  # it may be renamed
                    image = replaced.Images[0]
                    is_rolled_back = change.Command == "rollback" and image != container.image_id
                    return image if is_rolled_back else None
        return None

    async def ban(self, members: list[WatchedContainer], release: SeenRelease, reason: str) -> None:
        """Ban the release for each member, and save their histories."""
        for member in members:
            self.get_history(member).failures[release.digest] = reason
            await self.save(member)

    async def pull(self, watched: WatchedContainer, release: SeenRelease) -> Image:
        """Pull a release by digest for the container's platform, and return the image.

        Re-raises registry errors: a 429 also starts a backoff, and RemoteManifestNotFound drops the
        release from the history in memory.
        """
        current = await self.workers.run(self.images.get, watched.container.image_id)
        platform = current.spec.platform
        pinned = watched.reference.without_tag().with_digest(release.digest)
        try:
            await self.pull_named(pinned, platform)
        except ErrorResponse as error:
            self.releases.record_rate_limit(pinned.domain, error)
            raise
        except RemoteManifestNotFound:
            history = self.get_history(watched)
            history.seen_releases = [
                seen_release
                for seen_release in history.seen_releases
                if seen_release.digest != release.digest
            ]
            raise
        return await self.workers.run(self.images.resolve, str(pinned), platform)

    async def pull_named(self, name: Reference, platform: Platform | None = None) -> None:
        """Pull an image with the engine's stored login, and discard the progress."""
        credentials = await self._read_credentials(name)
        steps = self.puller.pull_reference(name, platform=platform, credentials=credentials)
        async with aclosing(steps):
            async for _ in steps:
                pass

    async def move_tag(self, watched: WatchedContainer, release: SeenRelease) -> None:
        """Point the local tag at the release, and clear the pending move in the history."""
        await self.tagger.tag(
            f"{watched.reference.name}@{release.digest}", watched.reference.name, release.tag
        )
        self.get_history(watched).untagged = None
        await self.save(watched)
