"""`--change` of import and commit: apply Dockerfile instructions to an image's configuration."""

import posixpath
from collections.abc import Sequence

import msgspec

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.expand import expand, expand_words
from sampan.builder.dockerfile.source import BadInstruction
from sampan.builder.dockerfile.stages import parse_changes
from sampan.builder.lower.metadata import parse_ports
from sampan.builder.lower.process import make_health_spec
from sampan.builder.lower.stage import DEFAULT_SHELL, format_environment, parse_environment
from sampan.errors import InvalidArgument
from sampan.oci.image_config import ImageRunConfig
from sampan.runtime.signals import parse_signal

_ESCAPE = "\\"


class InvalidImageChange(InvalidArgument):
    """An invalid instruction; the message has no line number, as there is no Dockerfile."""


def apply_changes(config: ImageRunConfig, changes: Sequence[str]) -> ImageRunConfig:
    """Apply Dockerfile instructions to a config, in order. Raises InvalidArgument."""
    editor = _ConfigEditor(config)
    try:
        instructions = parse_changes(list(changes))
    except BadInstruction as error:
        raise InvalidImageChange(error.reason) from error
    for instruction in instructions:
        editor.apply(instruction)
    return editor.config


class _ConfigEditor:
    def __init__(self, config: ImageRunConfig) -> None:
        self.config = config
        self._cmd_set = False

    def apply(self, instruction: kinds.Instruction) -> None:
        """Apply one Dockerfile instruction to the image config, expanding variables.

        ENTRYPOINT clears the command unless a change has set CMD, and a relative WORKDIR extends
        the current one. Raises InvalidArgument for an invalid signal or port.
        """
        match instruction:
            case kinds.Cmd():
                self._set(Cmd=self._to_argv(instruction.command))
                self._cmd_set = True
            case kinds.Entrypoint():
                self._set(Entrypoint=self._to_argv(instruction.command))
                if not self._cmd_set:
                    self._set(Cmd=None)
            case kinds.HealthCheck():
                self._set(Healthcheck=make_health_spec(instruction))
            case kinds.OnBuild():
                self._set(OnBuild=[*(self.config.OnBuild or ()), instruction.expression])
            case kinds.StopSignal():
                signal = self._expand(instruction.signal)
                parse_signal(signal)
                self._set(StopSignal=signal)
            case kinds.UserInstruction():
                self._set(User=self._expand(instruction.user))
            case kinds.Workdir():
                path = posixpath.join("/", self.config.WorkingDir, self._expand(instruction.path))
                self._set(WorkingDir=posixpath.normpath(path))
            case _:
                self._add(instruction)

    def _add(self, instruction: kinds.Instruction) -> None:
        """Apply ENV, LABEL, EXPOSE or VOLUME, which add to the current values."""
        match instruction:
            case kinds.Env():
                variables = parse_environment(self.config)
                variables.update(self._expand_pairs(instruction.pairs))
                self._set(Env=format_environment(variables))
            case kinds.Label():
                labels = {**(self.config.Labels or {}), **self._expand_pairs(instruction.pairs)}
                self._set(Labels=labels)
            case kinds.Expose():
                ports = dict(self.config.ExposedPorts or {})
                for word in instruction.ports:
                    for text in expand_words(word, parse_environment(self.config), _ESCAPE):
                        ports.update({port: {} for port in parse_ports(text)})
                self._set(ExposedPorts=ports)
            case kinds.VolumeInstruction():
                volumes = dict(self.config.Volumes or {})
                volumes.update({self._expand(path): {} for path in instruction.paths})
                self._set(Volumes=volumes)
            case _:
                raise AssertionError(f"not a change: {instruction.text}")

    def _set(self, **fields: object) -> None:
        """Replace the given fields of the image config."""
        self.config = msgspec.structs.replace(self.config, **fields)

    def _expand(self, word: str) -> str:
        """Substitute the image config's environment variables in the word."""
        return expand(word, parse_environment(self.config), _ESCAPE)

    def _expand_pairs(self, pairs: Sequence[tuple[str, str]]) -> dict[str, str]:
        """Substitute the config's environment variables in each name and value."""
        return {self._expand(name): self._expand(value) for name, value in pairs}

    def _to_argv(self, command: kinds.ProgramLine) -> list[str]:
        """Return a command's arguments, with the config's shell for shell form; [] if empty."""
        return command.argv(tuple(self.config.Shell or DEFAULT_SHELL)) if command.words else []
