"""LLB, the instructions that BuildKit's frontends generate: one message for each operation.

Field numbers are those of BuildKit's solver/pb/ops.proto. An operation is identified by the digest
of its bytes. common.Definition is the message that contains the operations.
"""

from enum import IntEnum

from sampan.wire.buildkit.common import OpInput, PlatformMessage, SourceOp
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


class MountType(IntEnum):
    BIND = 0
    SECRET = 1
    SSH = 2
    CACHE = 3
    TMPFS = 4


class ProxyEnv(Message):
    http_proxy: str = text(1)
    https_proxy: str = text(2)
    ftp_proxy: str = text(3)
    no_proxy: str = text(4)
    all_proxy: str = text(5)


class HostAddress(Message):
    Host: str = text(1)
    IP: str = text(2)


class UlimitMessage(Message):
    Name: str = text(1)
    Soft: int = integer(2)
    Hard: int = integer(3)


class ExecMeta(Message):
    """`validExitCodes` are packed numbers (protobuf.unpack_integers)."""

    args: list[str] = texts(1)
    env: list[str] = texts(2)
    cwd: str = text(3)
    user: str = text(4)
    proxy_env: ProxyEnv | None = message(5, ProxyEnv)
    extraHosts: list[HostAddress] = messages(6, HostAddress)
    hostname: str = text(7)
    ulimit: list[UlimitMessage] = messages(9, UlimitMessage)
    cgroupParent: str = text(10)
    validExitCodes: bytes = data(12)


class TmpfsOptions(Message):
    size: int = integer(1)


class CacheMountOptions(Message):
    ID: str = text(1)
    sharing: int = integer(2)


class SecretMountOptions(Message):
    """The options of a secret mount or an SSH agent mount."""

    ID: str = text(1)
    uid: int = integer(2)
    gid: int = integer(3)
    mode: int = integer(4)
    optional: bool = boolean(5)


class ExecMount(Message):
    """`input` and `output` are -1 for none."""

    input: int = integer(1)
    selector: str = text(2)
    dest: str = text(3)
    output: int = integer(4)
    readonly: bool = boolean(5)
    mountType: int = integer(6)
    tmpfs: TmpfsOptions | None = message(19, TmpfsOptions)
    cache: CacheMountOptions | None = message(20, CacheMountOptions)
    secret: SecretMountOptions | None = message(21, SecretMountOptions)
    ssh: SecretMountOptions | None = message(22, SecretMountOptions)
    resultID: str = text(23)  # replaces `input` in gateway containers


class SecretEnv(Message):
    ID: str = text(1)
    name: str = text(2)
    optional: bool = boolean(3)


class ExecOp(Message):
    """`network` is 1 for host, 2 for none; `security` 1 is privileged."""

    meta: ExecMeta | None = message(1, ExecMeta)
    mounts: list[ExecMount] = messages(2, ExecMount)
    network: int = integer(3)
    security: int = integer(4)
    secretenv: list[SecretEnv] = messages(5, SecretEnv)


class NamedUser(Message):
    name: str = text(1)


class User(Message):
    byName: NamedUser | None = message(1, NamedUser)
    byID: int = integer(2)


class Owner(Message):
    user: User | None = message(1, User)
    group: User | None = message(2, User)


class CopyAction(Message):
    """A copy action; a `mode` of -1 preserves each file's mode."""

    src: str = text(1)
    dest: str = text(2)
    owner: Owner | None = message(3, Owner)
    mode: int = integer(4)
    followSymlink: bool = boolean(5)
    dirCopyContents: bool = boolean(6)
    attemptUnpack: bool = boolean(7)
    createDestPath: bool = boolean(8)
    allowWildcard: bool = boolean(9)
    allowEmptyWildcard: bool = boolean(10)
    timestamp: int = integer(11)
    include_patterns: list[str] = texts(12)
    exclude_patterns: list[str] = texts(13)
    alwaysReplace: bool = boolean(14)
    modeStr: str = text(15)
    required_paths: list[str] = texts(16)


class MkFileAction(Message):
    """Creates a file. In all actions, `timestamp` is in nanoseconds; -1 or 0 means unset."""

    path: str = text(1)
    mode: int = integer(2)
    data: bytes = data(3)
    owner: Owner | None = message(4, Owner)
    timestamp: int = integer(5)


class MkDirAction(Message):
    path: str = text(1)
    mode: int = integer(2)
    makeParents: bool = boolean(3)
    owner: Owner | None = message(4, Owner)
    timestamp: int = integer(5)


class RmAction(Message):
    path: str = text(1)
    allowNotFound: bool = boolean(2)
    allowWildcard: bool = boolean(3)


class SymlinkAction(Message):
    """Creates a symlink at `newpath` that points to `oldpath`."""

    oldpath: str = text(1)
    newpath: str = text(2)
    owner: Owner | None = message(3, Owner)
    timestamp: int = integer(4)


class FileAction(Message):
    """A file action.

    `input` and `secondaryInput` index the operation's inputs followed by its actions; -1 means
    none.
    """

    input: int = integer(1)
    secondaryInput: int = integer(2)
    output: int = integer(3)
    copy: CopyAction | None = message(4, CopyAction)
    mkfile: MkFileAction | None = message(5, MkFileAction)
    mkdir: MkDirAction | None = message(6, MkDirAction)
    rm: RmAction | None = message(7, RmAction)
    symlink: SymlinkAction | None = message(8, SymlinkAction)


class FileOp(Message):
    actions: list[FileAction] = messages(2, FileAction)


class MergeInput(Message):
    input: int = integer(1)


class MergeOp(Message):
    inputs: list[MergeInput] = messages(1, MergeInput)


class DiffInput(Message):
    """One side of a diff; `input` is -1 for scratch."""

    input: int = integer(1)


class DiffOp(Message):
    lower: DiffInput | None = message(1, DiffInput)
    upper: DiffInput | None = message(2, DiffInput)


class PassthroughOp(Message):
    """Forwards inputs unchanged; `outputs` are their indexes, as packed integers."""

    id: str = text(1)
    outputs: bytes = data(2)


class LlbOp(Message):
    """An LLB operation of one kind, or the terminal operation, whose input is the result."""

    inputs: list[OpInput] = messages(1, OpInput)
    exec: ExecOp | None = message(2, ExecOp)
    source: SourceOp | None = message(3, SourceOp)
    file: FileOp | None = message(4, FileOp)
    merge: MergeOp | None = message(6, MergeOp)
    diff: DiffOp | None = message(7, DiffOp)
    passthrough: PassthroughOp | None = message(8, PassthroughOp)
    platform: PlatformMessage | None = message(10, PlatformMessage)
