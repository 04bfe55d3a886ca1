"""The typed instructions of a Dockerfile. Values are as written: nothing is expanded yet.

Every instruction carries `text` (as written, continuations joined: what progress shows) and its
source range. `ProgramLine` is the command of RUN, CMD, ENTRYPOINT and HEALTHCHECK.
"""

from msgspec import Struct

from sampan.builder.dockerfile.lexer import Heredoc
from sampan.builder.dockerfile.run_mounts import MountFields
from sampan.builder.dockerfile.source import SourceRange


class Instruction(Struct, frozen=True, kw_only=True):
    text: str
    where: SourceRange


class ProgramLine(Struct, frozen=True):
    """Exec form: `words` are the arguments. Shell form: one word, the text for the shell."""

    words: tuple[str, ...]
    shell_form: bool

    def argv(self, shell: tuple[str, ...]) -> list[str]:
        """Return the program's arguments; in shell form they begin with `shell`."""
        if not self.shell_form:
            return list(self.words)
        return [*shell, *self.words] if self.words else [*shell, ""]


class From(Instruction, frozen=True, kw_only=True):
    base: str
    platform: str = ""
    stage_name: str = ""


class Arg(Instruction, frozen=True, kw_only=True):
    """ARG. `names` has (name, default or None) pairs."""

    names: tuple[tuple[str, str | None], ...]


class Env(Instruction, frozen=True, kw_only=True):
    pairs: tuple[tuple[str, str], ...]


class Label(Instruction, frozen=True, kw_only=True):
    """LABEL. With `literal`, the labels come from the client's request and are not expanded."""

    pairs: tuple[tuple[str, str], ...]
    literal: bool = False


class RunInstruction(Instruction, frozen=True, kw_only=True):
    """RUN. `network`, `security` and `devices` may require entitlements."""

    command: ProgramLine
    heredocs: tuple[Heredoc, ...] = ()
    mounts: tuple[MountFields, ...] = ()
    network: str = ""
    security: str = ""
    devices: tuple[str, ...] = ()


class CopyInstruction(Instruction, frozen=True, kw_only=True):
    """COPY and, with `is_add`, ADD. `from_stage` is a stage's name or number, or an image.

    `unpack` is None by default: local archives are unpacked, but downloads are not.
    """

    sources: tuple[str, ...]
    destination: str
    chown: str = ""
    chmod: str = ""
    from_stage: str = ""
    is_add: bool = False
    heredocs: tuple[Heredoc, ...] = ()
    link: bool = False
    parents: bool = False
    excludes: tuple[str, ...] = ()
    checksum: str = ""
    keep_git_dir: bool = False
    unpack: bool | None = None

    @property
    def keyword(self) -> str:
        return "ADD" if self.is_add else "COPY"


class Cmd(Instruction, frozen=True, kw_only=True):
    command: ProgramLine


class Entrypoint(Instruction, frozen=True, kw_only=True):
    command: ProgramLine


class Maintainer(Instruction, frozen=True, kw_only=True):
    author: str


class Expose(Instruction, frozen=True, kw_only=True):
    ports: tuple[str, ...]


class VolumeInstruction(Instruction, frozen=True, kw_only=True):
    paths: tuple[str, ...]


class UserInstruction(Instruction, frozen=True, kw_only=True):
    user: str


class Workdir(Instruction, frozen=True, kw_only=True):
    path: str


class StopSignal(Instruction, frozen=True, kw_only=True):
    signal: str


class Shell(Instruction, frozen=True, kw_only=True):
    words: tuple[str, ...]


class HealthCheck(Instruction, frozen=True, kw_only=True):
    """`command` is None for HEALTHCHECK NONE. Durations are nanoseconds, 0 means default."""

    command: ProgramLine | None
    interval_ns: int = 0
    timeout_ns: int = 0
    start_period_ns: int = 0
    start_interval_ns: int = 0
    retries: int = 0


class OnBuild(Instruction, frozen=True, kw_only=True):
    """`expression` is kept as written and parsed when it triggers."""

    expression: str
