"""Additions to `msgspec.Struct`, which defines records faster than `dataclasses`."""

from collections.abc import Mapping
from typing import Any

import msgspec
from msgspec import Struct


class BaseComponent(Struct, eq=False):
    """A service object: compared by identity, with a repr that hides its fields."""

    def __repr__(self) -> str:
        return object.__repr__(self)


class AnnotatedDefault(Struct, frozen=True):
    """A field's default (a value or a `msgspec.field`) with metadata about that field."""

    default: object
    metadata: object


class FieldMetadataMeta(msgspec.StructMeta):
    """The metaclass of records whose defaults may be `AnnotatedDefault`s."""

    field_notes: Mapping[str, Any]  # each annotated field's metadata, by field name

    # Any: whatever a class statement holds.
    def __new__(
        cls, name: str, bases: tuple[type, ...], members: dict[str, Any], **options: Any
    ) -> "FieldMetadataMeta":
        annotated = {
            key: member for key, member in members.items() if isinstance(member, AnnotatedDefault)
        }
        members |= {key: field.default for key, field in annotated.items()}
        members["field_notes"] = {key: field.metadata for key, field in annotated.items()}
        return super().__new__(cls, name, bases, members, **options)
