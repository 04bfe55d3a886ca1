"""Messages that several services share: google.protobuf and google.rpc, pb of BuildKit's solver.

Field numbers are those of google/protobuf/timestamp.proto, google/rpc/status.proto and BuildKit's
solver/pb/ops.proto and api/types/worker.proto. Fields that Sampan does not read are not declared.
"""

from enum import IntEnum

from sampan.wire.buildkit.protobuf import (
    Message,
    boolean,
    data,
    datas,
    integer,
    message,
    message_map,
    messages,
    text,
    text_map,
)


class Code(IntEnum):
    """gRPC's status codes."""

    OK = 0
    CANCELLED = 1
    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    ALREADY_EXISTS = 6
    PERMISSION_DENIED = 7
    FAILED_PRECONDITION = 9
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    UNAUTHENTICATED = 16


class Empty(Message):
    """Stands for any message whose fields are ignored."""


class Timestamp(Message):
    seconds: int = integer(1)
    nanos: int = integer(2)


def make_timestamp(time_ns: int) -> Timestamp:
    seconds, nanos = divmod(time_ns, 1_000_000_000)
    return Timestamp(seconds, nanos)


class AnyValue(Message):
    """google.protobuf.Any: `value` is of the type that `type_url` names."""

    type_url: str = text(1)
    value: bytes = data(2)


class Status(Message):
    code: int = integer(1)
    message: str = text(2)
    details: list[AnyValue] = messages(3, AnyValue)


class BytesMessage(Message):
    data: bytes = data(1)


class PlatformMessage(Message):
    Architecture: str = text(1)
    OS: str = text(2)
    Variant: str = text(3)


class BuildkitVersion(Message):
    package: str = text(1)
    version: str = text(2)
    revision: str = text(3)


class WorkerRecord(Message):
    ID: str = text(1)
    Labels: dict[str, str] = text_map(2)
    platforms: list[PlatformMessage] = messages(3, PlatformMessage)
    buildkit: BuildkitVersion | None = message(5, BuildkitVersion)


class Position(Message):
    line: int = integer(1)
    character: int = integer(2)


class Range(Message):
    start: Position | None = message(1, Position)
    end: Position | None = message(2, Position)


class SourceInfo(Message):
    filename: str = text(1)
    data: bytes = data(2)
    language: str = text(4)


class OpInput(Message):
    digest: str = text(1)
    index: int = integer(2)


class SourceOp(Message):
    identifier: str = text(1)
    attrs: dict[str, str] = text_map(2)


class Op(Message):
    """A minimal LLB operation: a source, or the terminal operation that refers to it."""

    inputs: list[OpInput] = messages(1, OpInput)
    source: SourceOp | None = message(3, SourceOp)
    platform: PlatformMessage | None = message(10, PlatformMessage)


class OpMetadata(Message):
    ignore_cache: bool = boolean(1)
    description: dict[str, str] = text_map(2)


class Location(Message):
    """A source location; `sourceIndex` is an index into Sources.infos."""

    sourceIndex: int = integer(1)
    ranges: list[Range] = messages(2, Range)


class Locations(Message):
    locations: list[Location] = messages(1, Location)


class Sources(Message):
    """The source files of a definition, and the lines of each op by its digest."""

    locations: dict[str, Locations] = message_map(1, Locations)
    infos: list[SourceInfo] = messages(2, SourceInfo)


class Definition(Message):
    """An LLB definition. `ops` are encoded operations; the last refers to the result.

    Clients require a `metadata` entry for every operation's digest.
    """

    ops: list[bytes] = datas(1)
    metadata: dict[str, OpMetadata] = message_map(2, OpMetadata)
    Source: Sources | None = message(3, Sources)


class CapabilityRecord(Message):
    """moby.buildkit.v1.apicaps.APICap."""

    ID: str = text(1)
    Enabled: bool = boolean(2)


class HealthReply(Message):
    """grpc.health.v1.HealthCheckResponse; 1 is SERVING."""

    status: int = integer(1)
