"""The state in which a stage's instructions are turned into vertices.

`Lowering` is the one mutable thing: each instruction reads the configuration before it and leaves
the one after it. Nothing here touches files: a whole stage is lowered before its first step runs.
"""

from collections.abc import Callable, Mapping

import msgspec

from sampan.builder.dockerfile.expand import WatchedVariables, expand, expand_body, expand_words
from sampan.builder.exporters import StepRecord
from sampan.builder.graph import StepLabel, Vertex
from sampan.builder.lower.scope import StageScope
from sampan.builder.ops.config import ConfigOp
from sampan.builder.ops.tools import StepTools
from sampan.oci.image_config import ImageRunConfig

# By the name of a stage, a named context or an image; "" is the build context.
SourceOf = Callable[[str], Vertex]

HOSTNAME_ARGUMENT = "BUILDKIT_SANDBOX_HOSTNAME"
DEFAULT_SHELL = ("/bin/sh", "-c")
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Lowering:
    """Turns one stage's instructions into a chain of vertices; `last` is its end so far."""

    def __init__(
        self,
        base: Vertex,
        config: ImageRunConfig,
        *,
        author: str,
        scope: StageScope,
        parts: StepTools,
        escape: str,
    ) -> None:
        self.last = base
        self.chain: list[Vertex] = []
        self.config = _prepare_config(config)
        self.author = author
        self.scope = scope
        self.parts = parts
        self.escape = escape
        self.cmd_set = False
        self._undefined: dict[str, str] = {}
        self.label: StepLabel | None = None
        self.shows_result = True

    # --- what instructions read -------------------------------------------------------------

    @property
    def environment(self) -> dict[str, str]:
        return parse_environment(self.config)

    @property
    def shell(self) -> tuple[str, ...]:
        return tuple(self.config.Shell or DEFAULT_SHELL)

    def variables(self) -> dict[str, str]:
        """Return the variables that an instruction sees: build arguments and ENV."""
        return self.scope.visible(self.environment)

    def expand(self, word: str) -> str:
        """Substitute the stage's variables in a word, and note the undefined names."""
        return expand(word, self._watch_variables(), self.escape)

    def expand_words(self, word: str) -> list[str]:
        """Substitute the stage's variables in a word, and split it at unquoted whitespace."""
        return expand_words(word, self.variables(), self.escape)

    def expand_body(self, text: str) -> str:
        """Substitute the stage's variables in a heredoc's body, and note undefined names."""
        return expand_body(text, self._watch_variables(), self.escape)

    def take_undefined(self) -> list[tuple[str, str]]:
        """Return the undeclared names that were expanded since the last call, each with a hint."""
        found, self._undefined = self._undefined, {}
        return sorted(found.items())

    def _watch_variables(self) -> dict[str, str]:
        """Return the stage's variables in a dict that notes lookups of undefined names."""
        return WatchedVariables(self.variables(), self._undefined, self.scope.declared)

    # --- what they leave --------------------------------------------------------------------

    def change(self, **fields: object) -> None:
        """Set fields of the configuration."""
        self.config = msgspec.structs.replace(self.config, **fields)

    def record(self, *command: str) -> StepRecord:
        """Return the description of a step, with the present configuration."""
        return StepRecord(
            command=command,
            config=self.config,
            author=self.author,
            platform=self.parts.platform,
            epoch_ns=self.parts.workspaces.epoch_ns,
        )

    def nop(self, text: str, *, notice: str = "") -> None:
        """Add a step that only changes the configuration; `text` is for the history."""
        op = ConfigOp(self.record(*self.shell, "#(nop) ", text), self.parts, notice=notice)
        self.add(Vertex(op, (self.last,), self.label, self.shows_result))

    def add(self, vertex: Vertex) -> None:
        """Append a vertex to the stage's chain of steps."""
        self.last = vertex
        self.chain.append(vertex)


def parse_environment(config: ImageRunConfig) -> dict[str, str]:
    found = {}
    for entry in config.Env or ():
        name, _, value = entry.partition("=")
        found[name] = value
    return found


def format_environment(variables: Mapping[str, str]) -> list[str]:
    return [f"{name}={value}" for name, value in variables.items()]


def _prepare_config(config: ImageRunConfig) -> ImageRunConfig:
    """Return a base's configuration with a PATH, and without its triggers, which run now."""
    variables = parse_environment(config)
    if "PATH" not in variables:
        variables["PATH"] = DEFAULT_PATH
    return msgspec.structs.replace(config, Env=format_environment(variables), OnBuild=None)


def quote_like_go(text: str) -> str:
    """Quote a string as Go's %q does."""
    out = ""
    for char in text:
        if char in '"\\':
            out += "\\" + char
        elif char in _GO_ESCAPES:
            out += _GO_ESCAPES[char]
        elif char.isprintable():
            out += char
        elif ord(char) < 0x80:
            out += f"\\x{ord(char):02x}"
        else:
            out += f"\\u{ord(char):04x}" if ord(char) < 0x10000 else f"\\U{ord(char):08x}"
    return f'"{out}"'


_GO_ESCAPES = {
    "\a": "\\a",
    "\b": "\\b",
    "\f": "\\f",
    "\n": "\\n",
    "\r": "\\r",
    "\t": "\\t",
    "\v": "\\v",
}


def format_go_list(words: list[str]) -> str:
    """Format a list of strings as Go's %q does: ["a" "b"]."""
    return "[" + " ".join(quote_like_go(word) for word in words) + "]"
