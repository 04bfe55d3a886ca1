"""PolicyVerifier: the client decides about each source of its build (buildx's --policy).

Field numbers are those of BuildKit's sourcepolicy/policysession/policysession.proto and
frontend/gateway/pb/gateway.proto.
"""

from enum import IntEnum

from sampan.wire.buildkit.common import PlatformMessage, SourceOp
from sampan.wire.buildkit.protobuf import (
    Message,
    boolean,
    data,
    integer,
    message,
    messages,
    text,
    texts,
)

CHECK = "/moby.buildkit.v1.sourcepolicy.policysession.PolicyVerifier/CheckPolicy"


class PolicyAction(IntEnum):
    ALLOW = 0
    DENY = 1
    CONVERT = 2


class ImageMeta(Message):
    Digest: str = text(1)
    Config: bytes = data(2)


class GitMeta(Message):
    Checksum: str = text(1)
    Ref: str = text(2)


class HttpMeta(Message):
    Checksum: str = text(1)


class SourceMeta(Message):
    """ResolveSourceMetaResponse."""

    Source: SourceOp | None = message(1, SourceOp)
    Image: ImageMeta | None = message(2, ImageMeta)
    Git: GitMeta | None = message(3, GitMeta)
    HTTP: HttpMeta | None = message(4, HttpMeta)


class GitMetaRequest(Message):
    ReturnObject: bool = boolean(1)


class ImageMetaRequest(Message):
    NoConfig: bool = boolean(1)
    AttestationChain: bool = boolean(2)
    ResolveAttestations: list[str] = texts(3)


class ChecksumMetaRequest(Message):
    Algo: int = integer(1)


class HttpMetaRequest(Message):
    ChecksumRequest: ChecksumMetaRequest | None = message(1, ChecksumMetaRequest)


class SourceMetaRequest(Message):
    """ResolveSourceMetaRequest: the source metadata that the policy needs to decide."""

    Source: SourceOp | None = message(1, SourceOp)
    Git: GitMetaRequest | None = message(5, GitMetaRequest)
    Image: ImageMetaRequest | None = message(6, ImageMetaRequest)
    HTTP: HttpMetaRequest | None = message(7, HttpMetaRequest)


class PolicyRequest(Message):
    Platform: PlatformMessage | None = message(1, PlatformMessage)
    Source: SourceMeta | None = message(2, SourceMeta)


class DenyMessage(Message):
    message: str = text(1)


class PolicyDecision(Message):
    action: int = integer(1)
    denyMessages: list[DenyMessage] = messages(2, DenyMessage)
    update: SourceOp | None = message(3, SourceOp)


class PolicyReply(Message):
    """Either a decision or a request for more metadata."""

    decision: PolicyDecision | None = message(1, PolicyDecision)
    request: SourceMetaRequest | None = message(2, SourceMetaRequest)
