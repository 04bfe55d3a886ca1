"""The state in which a stage's instructions are turned into vertices.

`Lowering` holds all mutable state: each instruction reads the current image config and updates it.
Nothing here touches files: a whole stage is lowered before its first step runs.
"""

import posixpath
from collections.abc import Callable, Mapping

import msgspec

from sampan.builder.dockerfile.expand import WatchedVariables, expand, expand_heredoc, expand_words
from sampan.builder.exporters import StepRecord
from sampan.builder.graph import Operation, Vertex
from sampan.builder.lower.scope import StageScope
from sampan.builder.ops.config import ConfigOp
from sampan.builder.ops.tools import StepTools
from sampan.builder.progress import StepStarted
from sampan.oci.image_config import ImageRunConfig, ImageSpec

# Returns the vertex of a stage, named context or image by name; "" is the build context.
SourceResolver = Callable[[str], Vertex]

HOSTNAME_ARGUMENT = "BUILDKIT_SANDBOX_HOSTNAME"
DEFAULT_SHELL = ("/bin/sh", "-c")
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Lowering:
    """Turns one stage's instructions into a chain of vertices; `last` is its end so far."""

    def __init__(self, base: Vertex, spec: ImageSpec, scope: StageScope, tools: StepTools) -> None:
        """Start from the base's config, with a default PATH and without its ONBUILD triggers."""
        self.last = base
        self.chain: list[Vertex] = []
        variables = parse_environment(spec.config)
        variables.setdefault("PATH", DEFAULT_PATH)
        self.config = spec.config
        # The base's triggers run now.
        self.update_config(Env=format_environment(variables), OnBuild=None)
        self.author = spec.author
        self.scope = scope
        self.tools = tools
        self.escape = scope.globals.escape
        self.is_cmd_set = False
        self._undefined: dict[str, str] = {}
        self.label: StepStarted | None = None
        self.shows_result = True

    # --- what instructions read -------------------------------------------------------------

    @property
    def shell(self) -> tuple[str, ...]:
        return tuple(self.config.Shell or DEFAULT_SHELL)

    def variables(self) -> dict[str, str]:
        """Return the variables that an instruction sees: ENV, overlaid with the ARG values."""
        return parse_environment(self.config) | self.scope.values

    def expand(self, word: str) -> str:
        """Substitute the stage's variables in a word, and record the undefined names."""
        return expand(word, self._watch_variables(), self.escape)

    def expand_words(self, word: str) -> list[str]:
        """Substitute the stage's variables in a word, and split it at unquoted whitespace."""
        return expand_words(word, self.variables(), self.escape)

    def expand_heredoc(self, text: str) -> str:
        """Substitute the stage's variables in a heredoc's body, and record undefined names."""
        return expand_heredoc(text, self._watch_variables(), self.escape)

    def take_undefined(self) -> list[tuple[str, str]]:
        """Return the undeclared names that were expanded since the last call, each with a hint."""
        undefined, self._undefined = self._undefined, {}
        return sorted(undefined.items())

    def _watch_variables(self) -> dict[str, str]:
        """Return the stage's variables in a dict that records lookups of undefined names."""
        return WatchedVariables(self.variables(), self._undefined, self.scope.declared)

    # --- what instructions write ------------------------------------------------------------

    def update_config(self, **fields: object) -> None:
        """Set fields of the configuration."""
        self.config = msgspec.structs.replace(self.config, **fields)

    def make_record(self, *command: str) -> StepRecord:
        """Return a step's record with the current config."""
        return StepRecord(
            command=command,
            config=self.config,
            author=self.author,
            platform=self.tools.platform,
            epoch_ns=self.tools.workspaces.epoch_ns,
        )

    def add_config_step(self, text: str, *, notice: str = "", **fields: object) -> None:
        """Add a step that only sets `fields` of the configuration; `text` is for the history."""
        self.update_config(**fields)
        self.add_step(
            ConfigOp(self.make_record(*self.shell, "#(nop) ", text), self.tools, notice=notice)
        )

    def add_step(self, op: Operation, *sources: Vertex) -> None:
        """Append a step to the chain; its inputs are the previous step and `sources`."""
        self.last = Vertex(op, (self.last, *sources), self.label, self.shows_result)
        self.chain.append(self.last)


def parse_environment(config: ImageRunConfig) -> dict[str, str]:
    return dict(entry.partition("=")[::2] for entry in config.Env or ())


def resolve_path(*parts: str) -> str:
    """Join paths to a clean, absolute one."""
    return "/" + posixpath.normpath(posixpath.join("/", *parts)).lstrip("/")


def format_environment(variables: Mapping[str, str]) -> list[str]:
    return [f"{name}={value}" for name, value in variables.items()]


def quote_like_go(text: str) -> str:
    """Quote a string as Go's %q does."""
    quoted = ""
    for char in text:
        if char in _GO_ESCAPES:
            quoted += "\\" + _GO_ESCAPES[char]
        elif char.isprintable():
            quoted += char
        elif ord(char) < 0x80:
            quoted += f"\\x{ord(char):02x}"
        else:
            quoted += f"\\u{ord(char):04x}" if ord(char) < 0x10000 else f"\\U{ord(char):08x}"
    return f'"{quoted}"'


_GO_ESCAPES = dict(zip('\a\b\f\n\r\t\v"\\', 'abfnrtv"\\', strict=True))


def format_go_list(words: list[str]) -> str:
    """Format a list of strings as Go's %q does: ["a" "b"]."""
    return "[" + " ".join(quote_like_go(word) for word in words) + "]"
