"""Concurrent execution of due replication rules, as a client of both registries.

Because replication is also a client of this hub, it is subject to the same checks as any push (the
rule creator's permissions, quotas, immutable tags), is audited and triggers webhooks. Failed tags
are retried in the next run. Content that the target already has is not sent again.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from functools import partial

import msgspec
from msgspec import field
from sqlalchemy import Connection, select

from sampan.errors import InvalidArgument, SampanError
from sampan.hub.automation.encryption import SecretCipher
from sampan.hub.db.engine import HubDatabase
from sampan.hub.db.schema import (
    MANIFEST,
    manifest_references,
    manifests,
    namespaces,
    repositories,
    tags,
)
from sampan.hub.replication import rules
from sampan.hub.replication.copier import ImageReplicator
from sampan.hub.replication.names import ReplicationSide, is_tag_selected
from sampan.hub.replication.rules import ReplicationRule
from sampan.hub.retention.retention import find_subject_digest
from sampan.hub.v2.repositories import find_id
from sampan.lib.concurrency.tasks import TaskGroup, run_periodically
from sampan.lib.concurrency.workers import Workers
from sampan.lib.log import fields
from sampan.lib.structs import BaseComponent
from sampan.lib.web.proxies import Proxies
from sampan.oci.reference import Reference
from sampan.registry.client import PULL_ACTIONS, PUSH_ACTIONS, Registries, Repository
from sampan.registry.keychain import ANONYMOUS, Credentials
from sampan.registry.pagination import PAGE_SIZE, read_pages
from sampan.registry.resolver import ManifestResolver
from sampan.registry.settings import RegistrySettings

log = logging.getLogger(__name__)

POLL_INTERVAL_S = 5.0
CLAIM_RENEWAL_S = 60.0

_CATALOG_SCOPE = "registry:catalog:*"

TokenFactory = Callable[[str, str, str], str]  # account, repository, actions


class _Catalog(msgspec.Struct, frozen=True):
    repositories: list[str] | None = None


class ReplicationRunner(BaseComponent):
    """Runs copy rules. `local_address` is the HOST:PORT at which this hub reaches itself."""

    database: HubDatabase
    cipher: SecretCipher
    local_address: str
    make_token: TokenFactory
    proxies: Proxies
    _workers: Workers = field(default_factory=lambda: Workers(2))

    async def run(self) -> None:
        """Start each rule in its own task when it becomes due, until cancelled."""
        async with TaskGroup() as tasks:
            start = partial(self.start_due, tasks)
            await run_periodically(
                start, interval_s=POLL_INTERVAL_S, error_message="copies not made"
            )

    async def start_due(self, tasks: TaskGroup) -> None:
        """Schedule the rules that a push triggered, then claim and start each due rule."""
        for name in await self.database.read(_list_triggered_by_push):
            await self.database.write(rules.schedule_now, name=name)
        while await self.database.read(rules.has_due_rule):
            if (rule := await self.database.write(rules.claim_due)) is not None:
                tasks.create_task(self._try_rule(rule))

    async def _try_rule(self, rule: ReplicationRule) -> None:
        """Run the copy rule, and log unexpected errors instead of raising them."""
        try:
            await self._run_rule(rule)
        except Exception:  # the rule is due again once its claim expires
            log.exception("copy broke rule=%s", rule.name)

    async def _run_rule(self, rule: ReplicationRule) -> None:
        """Copy the rule's images while renewing its claim, then store the result and the log.

        A registry or network error, or else the first failed tag, is stored as the run's problem
        instead of being raised.
        """
        run_log = _RunLog()
        problem = ""
        renewal = asyncio.create_task(self._renew_claim(rule, run_log))
        try:
            await self._copy(rule, run_log)
        except SampanError as error:
            problem = error.message
            run_log.add(problem)
        except (msgspec.MsgspecError, OSError) as error:
            problem = f"invalid response: {error}"
            run_log.add(problem)
        finally:
            renewal.cancel()
        problem = problem or run_log.problem
        await self.database.write(
            rules.finish_run, rule, copied=run_log.copied, problem=problem, log=run_log.text
        )
        log.info(fields("copied", rule=rule.name, tags=run_log.copied, problem=problem or None))

    async def _renew_claim(self, rule: ReplicationRule, run_log: "_RunLog") -> None:
        """Store the log and extend the rule's claim every few seconds, until cancelled."""
        while True:
            await asyncio.sleep(CLAIM_RENEWAL_S / 30)
            await self.database.write(rules.renew_claim, rule, run_log.text)

    async def _copy(self, rule: ReplicationRule, run_log: "_RunLog") -> None:
        """Copy each repository that the rule covers; note in `run_log` if none matches.

        An error outside a single tag stops the run.
        """
        http_hosts = tuple(
            side.host for side in (rule.source, rule.target) if side.scheme == "http"
        )
        registries = Registries(
            RegistrySettings(insecure=(*http_hosts, self.local_address), proxies=self.proxies)
        )
        try:
            names = await self._list_names(registries, rule)
            if not names:
                run_log.add(f"no repository matches {rule.source_text}")
            for source, target in names:
                await self._copy_repository(registries, rule, source, target, run_log)
        finally:
            await registries.close()

    async def _copy_repository(
        self,
        registries: Registries,
        rule: ReplicationRule,
        source: str,
        target: str,
        run_log: "_RunLog",
    ) -> None:
        """Copy the selected tags of one repository; a failing tag doesn't stop the others.

        Records each tag's result in `run_log`, or "no such tags" if none is selected.
        """
        reference = self._make_reference(rule.source, source)
        remote_tags = await ManifestResolver(registries).list_tags(
            reference, credentials=self._make_credentials(rule, rule.source, source, PULL_ACTIONS)
        )
        selected = [tag for tag in remote_tags if is_tag_selected(rule.tags, tag)]
        if not selected:
            run_log.add(f"{source}: no such tags")
            return
        local_name = source if rule.source.is_local else target
        copier = ImageReplicator(
            await self._open_repository(registries, rule, rule.source, source, PULL_ACTIONS),
            await self._open_repository(registries, rule, rule.target, target, PUSH_ACTIONS),
            self._workers,
            lambda digest: self.database.read(_list_children, local_name, digest),
        )
        for tag in selected:
            try:
                is_new = await copier.copy_tag(tag)
            except SampanError as error:
                run_log.record_failure(f"{source}:{tag}: {error.message}")
            else:
                run_log.record_tag(f"{source}:{tag}", target, is_new=is_new)

    async def _list_names(
        self, registries: Registries, rule: ReplicationRule
    ) -> Sequence[tuple[str, str]]:
        """Return the source and target name of each repository that the rule covers.

        A name without `*` is returned unchecked. A pattern is matched against this hub's
        repositories or the remote catalog; raises InvalidArgument if that is unreadable.
        """
        if not rule.source.is_pattern:
            return [(rule.source.name, rule.target.name)]
        if rule.source.is_local:
            names = await self.database.read(_list_repositories)
        else:
            names = await self._read_catalog(registries, rule)
        pairs = ((name, rule.source.match(name)) for name in names)
        return [(name, rule.target.expand(rest)) for name, rest in pairs if rest is not None]

    async def _read_catalog(self, registries: Registries, rule: ReplicationRule) -> list[str]:
        """Return the names of all repositories in the rule's source registry.

        Raises InvalidArgument if its catalog cannot be read.
        """
        repository = await self._open_repository(
            registries, rule, rule.source, "catalog", PULL_ACTIONS
        )
        names: list[str] = []
        path = f"/v2/_catalog?n={PAGE_SIZE}"
        try:
            async for _, page in read_pages(repository, path, scopes=(_CATALOG_SCOPE,)):
                names += msgspec.json.decode(page.body, type=_Catalog).repositories or []
        except (SampanError, msgspec.MsgspecError) as error:
            raise InvalidArgument(
                f"{rule.source.host} doesn't list its repositories: create one rule per "
                "repository, without *"
            ) from error
        return names

    async def _open_repository(
        self,
        registries: Registries,
        rule: ReplicationRule,
        side: ReplicationSide,
        name: str,
        actions: str,
    ) -> Repository:
        """Return a client for the repository `name` at `side`, authorised for `actions`."""
        credentials = self._make_credentials(rule, side, name, actions)
        return await registries.open_repository(
            self._make_reference(side, name), credentials, actions=actions
        )

    def _make_reference(self, side: ReplicationSide, name: str) -> Reference:
        return Reference(side.host or self.local_address, name)

    def _make_credentials(
        self, rule: ReplicationRule, side: ReplicationSide, name: str, actions: str
    ) -> Credentials:
        """Return a token of the rule's creator for this hub, or else the rule's login, if any."""
        if side.is_local:
            return Credentials(registry_token=self.make_token(rule.creator, name, actions))
        if not rule.username:
            return ANONYMOUS
        return Credentials(username=rule.username, password=self.cipher.decrypt(rule.secret))


class _RunLog:
    """The log and the result of one run, as shown on the rule's page."""

    def __init__(self) -> None:
        self._lines: list[str] = []
        self.copied = 0
        self.problem = ""

    @property
    def text(self) -> str:
        return "\n".join(self._lines)

    def add(self, line: str) -> None:
        self._lines.append(line)

    def record_tag(self, source: str, target: str, *, is_new: bool) -> None:
        """Log that `source` was copied to `target` (and count it), or was there already."""
        self.copied += is_new
        self.add(f"{source} {'copied to' if is_new else 'is the same in'} {target}")

    def record_failure(self, line: str) -> None:
        """Log the line, and keep it as the run's problem if it is the first."""
        self.problem = self.problem or line
        self.add(line)


def _list_repositories(connection: Connection) -> list[str]:
    """Return the "namespace/name" of every repository that is not pending."""
    query = select(namespaces.c.name + "/" + repositories.c.name).join_from(
        repositories, namespaces
    )
    return list(connection.scalars(query.where(~repositories.c.is_pending)))


def _list_children(connection: Connection, name: str, digest: str) -> list[str]:
    """Return the digests in an index of this hub. A GET of the index would count as a pull."""
    query = select(manifest_references.c.target_digest).filter_by(
        repository_id=find_id(connection, name), manifest_digest=digest, kind=MANIFEST
    )
    return list(connection.scalars(query))


def _list_triggered_by_push(connection: Connection) -> list[str]:
    """Return the names of idle `at_push` rules whose source changed since their last start."""
    push_rules = (rule for rule in rules.list_rules(connection) if rule.at_push)
    return [
        rule.name
        for rule in push_rules
        if not rule.is_running and _has_changed_source(connection, rule)
    ]


def _has_changed_source(connection: Connection, rule: ReplicationRule) -> bool:
    """Return whether a selected tag or a signature was pushed since the rule's last run began."""
    query = (
        select(repositories.c.id, namespaces.c.name + "/" + repositories.c.name)
        .join_from(repositories, namespaces)
        .where(repositories.c.updated_ns > rule.begun_ns)
    )
    if not rule.source.is_pattern:  # resolve previous names too, as the pull does
        query = query.where(repositories.c.id == find_id(connection, rule.source.name))
    return any(
        _has_new_push(connection, rule, repository_id)
        for repository_id, name in connection.execute(query).all()
        if not rule.source.is_pattern or rule.source.match(name) is not None
    )


def _has_new_push(connection: Connection, rule: ReplicationRule, repository_id: int) -> bool:
    """Return whether a selected tag, a signature tag or a referrer is newer than the last start."""
    pushed = select(tags.c.name).where(
        tags.c.repository_id == repository_id, tags.c.pushed_ns > rule.begun_ns
    )
    names = connection.scalars(pushed).all()
    if any(is_tag_selected(rule.tags, name) or find_subject_digest(name) for name in names):
        return True
    referrers = select(manifests.c.digest).where(
        manifests.c.repository_id == repository_id,
        manifests.c.subject_digest.is_not(None),
        manifests.c.pushed_ns > rule.begun_ns,
    )
    return connection.execute(referrers).first() is not None
