"""Migration of stored tag patterns to the current syntax. Released; must not be changed.

Tag rules used regular expressions matching the whole name, and replication rules used globs. A
pattern that would now be read differently is rewritten as /regex/ to preserve its meaning. The
exception is a pattern such as `v*` that protects tags: it matched v, vv and vvv, and now also
matches v1.0.
"""

import re
from collections.abc import Callable

import msgspec
from sqlalchemy import Connection, text

_GLOB_PATTERN = re.compile(r"(?:[\w./*?-]|\[!?[^\]\[\\!]+\])+", re.ASCII)
_REGEX_WILDCARD = re.compile(r"(?<![0-9])\.[*?]")
_STAR_AFTER_WORD = re.compile(r"(?:[\w-]+\*)+[\w-]*", re.ASCII)


def _is_glob(pattern: str) -> bool:
    """Return whether the tag pattern reads as a shell glob, not a regular expression."""
    return bool(_GLOB_PATTERN.fullmatch(pattern)) and not _REGEX_WILDCARD.search(pattern)


def _convert_regex(pattern: str, *, protects: bool) -> str:
    """Rewrite an old regex as `/^regex$/` if it would now be read as a glob with wildcards.

    If it `protects` tags, a pattern like `v*` is kept, because as a glob it protects more.
    """
    if not _is_glob(pattern) or set(pattern).isdisjoint("*?!"):
        return pattern
    return pattern if protects and _STAR_AFTER_WORD.fullmatch(pattern) else f"/^{pattern}$/"


def _convert_glob(pattern: str) -> str:
    """Rewrite an old glob as a /regex/ if it would no longer be read as a glob."""
    if _is_glob(pattern):
        return pattern
    converted = []
    for part in re.findall(r"\[!?[^\]]+\]|.", pattern):
        if len(part) > 1:
            converted.append("[^" + part[2:] if part[1] == "!" else part)
        else:
            converted.append({"*": ".*", "?": "."}.get(part) or re.escape(part))
    return f"/^{''.join(converted)}$/"


def _migrate_rule(stored: str) -> str:
    """Migrate the tag patterns in a retention rule's JSON to the current syntax."""
    rule = msgspec.json.decode(stored)
    for name in {"keep", "only"} & rule.keys():
        rule[name] = [_convert_regex(pattern, protects=name == "keep") for pattern in rule[name]]
    return msgspec.json.encode(rule).decode()


def _migrate_immutable(stored: str) -> str:
    """Migrate a JSON list of immutable tags' patterns to the current syntax."""
    patterns = [_convert_regex(pattern, protects=True) for pattern in msgspec.json.decode(stored)]
    return msgspec.json.encode(patterns).decode()


def _migrate_tags(stored: str) -> str:
    """Migrate a replication rule's tag patterns, one per line, to the current syntax."""
    return "\n".join(map(_convert_glob, stored.splitlines()))


def migrate_tag_rules(connection: Connection) -> None:
    """Migrate all retention and immutable-tag patterns to the current syntax."""
    for table, column, convert in (
        ("namespaces", "retention", _migrate_rule),
        ("repositories", "retention", _migrate_rule),
        ("repositories", "immutable_tags", _migrate_immutable),
    ):
        _migrate_column(connection, table, column, convert)


def migrate_replication_rules(connection: Connection) -> None:
    """Migrate the tag patterns of all replication rules to the current syntax."""
    _migrate_column(connection, "copies", "tags", _migrate_tags)


def _migrate_column(
    connection: Connection, table: str, column: str, convert: Callable[[str], str]
) -> None:
    """Rewrite every non-null value of the table's column with `convert`."""
    query = f"SELECT id, {column} FROM {table} WHERE {column} IS NOT NULL"  # noqa: S608 - names above
    statement = text(f"UPDATE {table} SET {column} = :value WHERE id = :id")  # noqa: S608
    for key, stored in connection.exec_driver_sql(query).all():
        if (value := convert(stored)) != stored:
            connection.execute(statement, {"value": value, "id": key})
