"""SQL on build sources: which git repository a repository is built from, and by which rules.

Callers have checked permissions. The secrets (of the trigger, the deploy key's private key, build
arguments) are encrypted; a source for ssh gets a key pair of its own when it is linked.
"""

import json
import re
import secrets
import time
import uuid
from collections.abc import Mapping, Sequence

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec import Struct
from sqlalchemy import Connection, delete, insert, select, update

from sampan.errors import InvalidArgument, NotFound
from sampan.hub.audit.entries import audit_repository
from sampan.hub.automation.builds.remotes import GitRemote
from sampan.hub.automation.builds.rules import (
    DEFAULT_RULE,
    MAX_RULES,
    BadBuildRule,
    BuildRule,
    check_rule,
)
from sampan.hub.automation.encryption import SecretCipher
from sampan.hub.automation.rights import can_act
from sampan.hub.automation.schema import build_rules, build_source_refs, build_sources
from sampan.hub.db.rows import find_record, list_records
from sampan.lib.concurrency.clock import CLOCK_CHECK_NS

POLL_CHOICES_S = (0, 60, 300, 900, 3600, 86400)
MAX_ARGUMENTS = 50
_ARGUMENT_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]{0,254}")
_MAX_VALUE_LENGTH = 4096


class GitBuildSource(Struct, frozen=True):
    """A repository's git source; `deploy_key`, `trigger_secret` and `arguments` are encrypted."""

    repository_id: int
    url: str
    trigger_id: str
    trigger_secret: str
    deploy_key: str
    deploy_key_public: str
    arguments: str
    poll_s: int
    polled_ns: int
    poll_error: str
    # The holder: the account or organisation whose rights the builds use (rights.py).
    linked_by: str


class SourceNotLinked(NotFound):
    def __init__(self) -> None:
        super().__init__("the repository isn't linked to a source")


def link(
    connection: Connection,
    repository_id: int,
    remote: GitRemote,
    *,
    holder: str,
    cipher: SecretCipher,
) -> GitBuildSource:
    """Link a source or change its URL, keeping existing rules, arguments and trigger.

    A new source gets the default rule, with an audit entry, and an ssh source gets a deploy key.
    Builds then have the rights of `holder`. A new URL clears the known refs and the last poll.
    Linking the same URL again takes the source over only from an account that has lost its rights.
    """
    existing = find(connection, repository_id)
    if existing is None:
        connection.execute(
            insert(build_sources).values(
                repository_id=repository_id,
                trigger_id=str(uuid.uuid4()),
                trigger_secret=cipher.encrypt(secrets.token_urlsafe(32)),
                arguments=cipher.encrypt("{}"),
                created_ns=time.time_ns(),
                url=remote.url,
                linked_by=holder,
            )
        )
        set_rules(connection, repository_id, [DEFAULT_RULE])
    elif existing.url != remote.url:
        _update(
            connection, repository_id, url=remote.url, linked_by=holder, poll_error="", polled_ns=0
        )
        _delete_refs(connection, repository_id)
    elif not can_act(connection, existing.linked_by, repository_id):
        _update(connection, repository_id, linked_by=holder, poll_error="", polled_ns=0)
    source = get(connection, repository_id)
    if remote.scheme == "ssh" and not source.deploy_key:
        private, public = _generate_deploy_key()
        _update(
            connection,
            repository_id,
            deploy_key=cipher.encrypt(private),
            deploy_key_public=public,
        )
    return get(connection, repository_id)


def _generate_deploy_key() -> tuple[str, str]:
    """Generate an Ed25519 deploy key; return the private and public keys in OpenSSH format."""
    key = Ed25519PrivateKey.generate()
    private = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.OpenSSH,
        serialization.NoEncryption(),
    ).decode()
    public = key.public_key().public_bytes(
        serialization.Encoding.OpenSSH, serialization.PublicFormat.OpenSSH
    )
    return private, f"{public.decode()} sampan-hub"


def unlink(connection: Connection, repository_id: int) -> None:
    """Remove the source but keep its builds. Raises SourceNotLinked."""
    result = connection.execute(delete(build_sources).filter_by(repository_id=repository_id))
    if not result.rowcount:
        raise SourceNotLinked


def find(connection: Connection, repository_id: int) -> GitBuildSource | None:
    query = select(build_sources).filter_by(repository_id=repository_id)
    return find_record(connection, GitBuildSource, query)


def get(connection: Connection, repository_id: int) -> GitBuildSource:
    """Return the repository's git source. Raises SourceNotLinked."""
    source = find(connection, repository_id)
    if source is None:
        raise SourceNotLinked
    return source


def find_by_trigger(connection: Connection, trigger_id: str) -> GitBuildSource | None:
    query = select(build_sources).filter_by(trigger_id=trigger_id)
    return find_record(connection, GitBuildSource, query)


def list_rules(connection: Connection, repository_id: int) -> list[BuildRule]:
    """Return the source's rules in their stored order; [] if no source is linked."""
    query = (
        select(build_rules).filter_by(repository_id=repository_id).order_by(build_rules.c.position)
    )
    return list_records(connection, BuildRule, query)


def set_rules(connection: Connection, repository_id: int, rules: Sequence[BuildRule]) -> None:
    """Replace the source's ordered rules with their normal forms, and write an audit entry.

    Raises BadBuildRule for an invalid rule or more than MAX_RULES.
    """
    if len(rules) > MAX_RULES:
        raise BadBuildRule(f"a source has at most {MAX_RULES} rules")
    checked = [check_rule(rule) for rule in rules]
    audit_repository(connection, repository_id, "repo.builds")
    connection.execute(delete(build_rules).filter_by(repository_id=repository_id))
    for position, rule in enumerate(checked):
        values = {name: getattr(rule, name) for name in BuildRule.__struct_fields__}
        connection.execute(
            insert(build_rules).values(repository_id=repository_id, position=position, **values)
        )


def set_poll_interval(connection: Connection, repository_id: int, poll_s: int) -> None:
    """Set the polling interval (0 disables polling), and reset the last poll's time and error.

    Raises InvalidArgument unless the interval is in POLL_CHOICES_S.
    """
    if poll_s not in POLL_CHOICES_S:
        raise InvalidArgument("choose a polling interval")
    _update(connection, repository_id, poll_s=poll_s, polled_ns=0, poll_error="")


def rotate_trigger_secret(connection: Connection, repository_id: int, cipher: SecretCipher) -> None:
    """Replace the secret with which git servers trigger the repository's builds."""
    _update(connection, repository_id, trigger_secret=cipher.encrypt(secrets.token_urlsafe(32)))


def parse_arguments(text: str) -> dict[str, str]:
    """Parse build arguments from stripped NAME=value lines, skipping empty lines.

    The last value of a name wins. Raises InvalidArgument for an invalid name, a missing "=", an
    overlong value or more than MAX_ARGUMENTS.
    """
    arguments: dict[str, str] = {}
    for line in filter(None, map(str.strip, text.splitlines())):
        name, equals, value = line.partition("=")
        if not equals or not _ARGUMENT_NAME.fullmatch(name) or len(value) > _MAX_VALUE_LENGTH:
            raise InvalidArgument("build arguments must be NAME=value, one per line")
        arguments[name] = value
    if len(arguments) > MAX_ARGUMENTS:
        raise InvalidArgument(f"at most {MAX_ARGUMENTS} build arguments are allowed")
    return arguments


def set_arguments(
    connection: Connection, repository_id: int, arguments: Mapping[str, str], cipher: SecretCipher
) -> None:
    """Store the build arguments of the repository's git source, encrypted."""
    _update(connection, repository_id, arguments=cipher.encrypt(json.dumps(dict(arguments))))


def read_arguments(source: GitBuildSource, cipher: SecretCipher) -> dict[str, str]:
    """Decrypt and return the source's build arguments."""
    arguments: dict[str, str] = json.loads(cipher.decrypt(source.arguments))
    return arguments


def list_due(connection: Connection, now_ns: int) -> list[GitBuildSource]:
    """Return the polled sources whose interval has elapsed or whose last poll is in the future."""
    due_ns = build_sources.c.polled_ns + build_sources.c.poll_s * 10**9
    # A last poll in the future means that the clock was set back.
    is_due = (due_ns <= now_ns) | (build_sources.c.polled_ns > now_ns + CLOCK_CHECK_NS)
    query = select(build_sources).where(build_sources.c.poll_s > 0, is_due)
    return list_records(connection, GitBuildSource, query)


def record_poll(connection: Connection, repository_id: int, now_ns: int, error: str) -> None:
    """Record a poll's time and its error ("" for none), truncated to 255 characters."""
    _update(connection, repository_id, polled_ns=now_ns, poll_error=error[:255])


def read_known_refs(connection: Connection, repository_id: int) -> dict[str, str]:
    """Return the last seen commit of each ref of the repository's git source."""
    rows = connection.execute(
        select(build_source_refs.c.ref, build_source_refs.c.commit).filter_by(
            repository_id=repository_id
        )
    )
    return {row.ref: row.commit for row in rows}


def set_refs(connection: Connection, repository_id: int, refs: Mapping[str, str]) -> None:
    """Replace the recorded refs of the source."""
    _delete_refs(connection, repository_id)
    for ref, commit in refs.items():
        connection.execute(
            insert(build_source_refs).values(repository_id=repository_id, ref=ref, commit=commit)
        )


def record_ref(connection: Connection, repository_id: int, ref: str, commit: str) -> None:
    """Record a commit that a trigger reported, so that polling doesn't build it again.

    Does nothing if no refs are known yet, so that the first poll still counts as the first.
    """
    refs = build_source_refs
    changed = connection.execute(
        update(refs).filter_by(repository_id=repository_id, ref=ref).values(commit=commit)
    )
    if not changed.rowcount and read_known_refs(connection, repository_id):
        connection.execute(insert(refs).values(repository_id=repository_id, ref=ref, commit=commit))


def _delete_refs(connection: Connection, repository_id: int) -> None:
    """Delete the recorded refs of the repository's git source."""
    connection.execute(delete(build_source_refs).filter_by(repository_id=repository_id))


def _update(connection: Connection, repository_id: int, **values: object) -> None:
    """Update these columns of the repository's build source."""
    connection.execute(
        update(build_sources).filter_by(repository_id=repository_id).values(**values)
    )
