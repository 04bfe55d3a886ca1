"""containerd.services.content.v1.Content: blobs by digest, in a client's directory.

Field numbers follow containerd's api/services/content/v1/content.proto. A header selects the
directory.
"""

from enum import IntEnum

from sampan.wire.buildkit.protobuf import Message, data, integer, message, text

INFO = "/containerd.services.content.v1.Content/Info"
READ = "/containerd.services.content.v1.Content/Read"
WRITE = "/containerd.services.content.v1.Content/Write"
STORE_HEADER = "buildkit-attachable-store-id"
EXPORT_STORE = "export"  # receives an image exported as a directory
CACHE_STORE = "local:"  # name prefix of build cache directories


class WriteAction(IntEnum):
    WRITE = 1
    COMMIT = 2


class InfoRequest(Message):
    digest: str = text(1)


class BlobInfo(Message):
    digest: str = text(1)
    size: int = integer(2)


class ContentInfoResponse(Message):
    info: BlobInfo | None = message(1, BlobInfo)


class ReadContentRequest(Message):
    """A read request; `size` 0 reads to the end."""

    digest: str = text(1)
    offset: int = integer(2)
    size: int = integer(3)


class ReadContentResponse(Message):
    offset: int = integer(1)
    data: bytes = data(2)


class WriteContentRequest(Message):
    action: int = integer(1)
    ref: str = text(2)
    total: int = integer(3)
    expected: str = text(4)
    offset: int = integer(5)
    data: bytes = data(6)


class WriteContentResponse(Message):
    action: int = integer(1)
    offset: int = integer(4)
    total: int = integer(5)
    digest: str = text(6)
