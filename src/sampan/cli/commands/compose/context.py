"""State shared by all `compose` subcommands: the project, the engine and the progress display.

A subcommand that needs the Compose files calls `get_project()`. A subcommand that operates on
containers calls `find_project()` and `get_project_name()`: an explicitly named project is found by
its labels, regardless of the files in the directory, and its env files may be missing.
"""

from __future__ import annotations

import os
import sys
import time
from functools import cached_property

from sampan.cli.command import Exit
from sampan.errors import SampanError

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from typing import Any

    from sampan.cli.commands.compose.display import StepDisplay
    from sampan.cli.context import Context
    from sampan.compose.api import EngineApi
    from sampan.compose.load.load import LoadOptions
    from sampan.compose.model.model import Project
    from sampan.lib.text.flags import Flags

PARALLEL_VARIABLE = "COMPOSE_PARALLEL_LIMIT"
ALWAYS = "always"
NEVER = "never"
TRUE_VALUES = frozenset({"1", "t", "true", "y", "yes", "on"})
_LEVEL_COLOURS = {"warning": "\033[33m", "debug": "\033[37m"}


class ComposeContext:
    """The state of one `compose` invocation."""

    def __init__(self, cli: Context, flags: Flags) -> None:
        self.cli = cli
        self.flags = flags
        self.environment = cli.environment
        self.println = cli.println
        self.err = cli.err
        self._projects: dict[tuple[tuple[str, ...], bool, bool], Project] = {}
        self._warnings: set[str] = set()
        self._started_s = time.monotonic()

    @cached_property
    def api(self) -> EngineApi:
        from sampan.compose.api import EngineApi

        return EngineApi(self.cli.client)

    @cached_property
    def variables(self) -> Mapping[str, str]:
        """Return the environment plus the project's `.env`, for `-e NAME` and COMPOSE_ settings.

        If an env file cannot be read, returns only the environment.
        """
        from sampan.compose.load.files import ProjectFileOptions

        file_options = ProjectFileOptions(**self._read_file_options())
        try:
            return file_options.add_variables(self.environment, file_options.files)
        except SampanError:
            return self.environment  # the error is reported when the files are loaded

    def is_env_true(self, name: str) -> bool:
        """Return whether a COMPOSE_ variable is true."""
        return self.variables.get(name, "").lower() in TRUE_VALUES

    def _read_file_options(self) -> dict[str, Any]:
        """Return the arguments for ProjectFileOptions; `--workdir` is a fallback directory."""
        return {
            "files": self.flags.get_list("file"),
            "project_directory": self.flags.get_text("project-directory")
            or self.flags.get_text("workdir"),
            "env_files": self.flags.get_list("env-file"),
            "environment": self.environment,
        }

    def make_load_options(
        self, names: Sequence[str] = (), *, with_dependencies: bool = True
    ) -> LoadOptions:
        """Build the options to load the named services, by default with their dependencies."""
        from sampan.compose.load.load import LoadOptions

        return LoadOptions(
            **self._read_file_options(),
            project_name=self.flags.get_text("project-name"),
            profiles=self.flags.get_list("profile"),
            services=names,
            dependencies=with_dependencies,
            all_resources=self.flags.get_bool("all-resources"),
            stdin=self._stdin_text if "-" in self.flags.get_list("file") else None,
        )

    @cached_property
    def _stdin_text(self) -> str:
        """Return the Compose file's text from stdin, read only once."""
        from sampan.compose.load.text import decode_yaml_text

        return decode_yaml_text(sys.stdin.buffer.read(), "-")

    def get_project(
        self,
        names: Sequence[str] = (),
        *,
        with_dependencies: bool = True,
        read_env_files: bool = True,
    ) -> Project:
        """Load the project with the named services, by default with their dependencies.

        The result is cached, and warnings are printed once. In compatibility mode, names are
        separated by `_`. Raises SampanError if the Compose files are missing or invalid.
        """
        from sampan.compose.load.load import load_project
        from sampan.compose.model.label_checks import list_deploy_warnings
        from sampan.lib.records import replace

        key = (tuple(names), with_dependencies, read_env_files)
        if key not in self._projects:
            options = self.make_load_options(names, with_dependencies=with_dependencies)
            project = load_project(replace(options, resolve_environment=read_env_files))
            if self.flags.get_bool("compatibility") or self.is_env_true("COMPOSE_COMPATIBILITY"):
                project = replace(project, separator="_")
            self._projects[key] = project
            if len(self._projects) == 1:
                for warning in (*project.warnings, *list_deploy_warnings(project)):
                    self.warn(warning)
        return self._projects[key]

    def find_project(
        self, names: Sequence[str] = (), *, with_dependencies: bool = True
    ) -> Project | None:
        """Load the project, or return None if only its name is known.

        That is the case with `-p` but no `-f`, and with COMPOSE_PROJECT_NAME if the files can't be
        read.
        """
        if self.flags.get_text("project-name") and not self.flags.get_list("file"):
            return None
        try:
            return self.get_project(
                names, with_dependencies=with_dependencies, read_env_files=False
            )
        except SampanError:
            if self._get_explicit_name():
                return None
            raise

    def _get_explicit_name(self) -> str:
        """Return the lowercased project name from the flag or COMPOSE_PROJECT_NAME, or ""."""
        name = self.flags.get_text("project-name")
        return (name or self.variables.get("COMPOSE_PROJECT_NAME", "")).lower()

    def get_project_name(self) -> str:
        """Return the project name, loading the Compose files unless `-p` is given without `-f`."""
        project = self.find_project()
        return project.name if project else self._get_explicit_name()

    @property
    def dry_run(self) -> bool:
        return self.flags.get_bool("dry-run")

    @property
    def parallel(self) -> int:
        """Return how many requests may run at once; 0 means no limit.

        Raises Exit if COMPOSE_PARALLEL_LIMIT is not an integer.
        """
        limit = self.flags.get_int("parallel")
        if not self.flags.is_set("parallel"):
            text = self.variables.get(PARALLEL_VARIABLE, "")
            if text and not (text[1:] if text[0] in "+-" else text).isdecimal():
                raise Exit(1, f'{PARALLEL_VARIABLE} must be an integer (found: "{text}")')
            limit = int(text or -1)
        return max(limit, 0)

    def should_use_colour(self, fd: int) -> bool:
        """Return whether escape sequences may be written to a descriptor.

        `--ansi` or COMPOSE_ANSI can say `always` or `never`. Otherwise it must be a terminal,
        without `--no-ansi` or NO_COLOR.
        """

        mode = self.flags.get_text("ansi")
        if not self.flags.is_set("ansi"):
            mode = self.variables.get("COMPOSE_ANSI", mode)
        if mode == ALWAYS:
            return True
        if mode == NEVER or self.flags.get_bool("no-ansi") or self.environment.get("NO_COLOR"):
            return False
        return os.isatty(fd)

    def open_display(self, title: str = "Running") -> StepDisplay:
        """Return a context manager that shows progress, by default on standard error.

        COMPOSE_STATUS_STDOUT selects stdout. Raises Exit for an unknown progress mode.
        """
        from sampan.cli.commands.compose.display import make_line_display

        use_stdout = self.environment.get("COMPOSE_STATUS_STDOUT", "").lower() in TRUE_VALUES
        out = sys.stdout if use_stdout else sys.stderr
        is_live = self.progress == "tty" or (self.progress in {"auto", ""} and out.isatty())
        if is_live and self.should_use_colour(out.fileno()):
            from sampan.cli.commands.compose.terminal_display import TerminalProgress

            return TerminalProgress(out, title)
        return make_line_display(self.progress, out)

    @property
    def progress(self) -> str:
        """Return the progress mode from --progress, else COMPOSE_PROGRESS, else "auto"."""
        return self.flags.get_text("progress") or self.environment.get("COMPOSE_PROGRESS", "auto")

    def warn(self, text: str) -> None:
        """Print a warning to stderr in Docker Compose's log format.

        Skips a repeated warning. The engine repeats some, without the prefix `service "NAME": `.
        """
        if text not in self._warnings:
            self._warnings |= {text, text.partition(": ")[2]}
            self._log("warning", text)

    def debug(self, text: str) -> None:
        """Print a log line if `--verbose` is on."""
        if self.flags.get_bool("verbose"):
            self._log("debug", text)

    def _log(self, level: str, text: str) -> None:
        """Write a log line to stderr, as Docker Compose does.

        A terminal gets `WARN[SECONDS] text`, and a pipe `time="..." level=... msg="..."` in UTC.
        """
        if sys.stderr.isatty():
            label = level[:4].upper()
            if self.should_use_colour(sys.stderr.fileno()):
                label = f"{_LEVEL_COLOURS[level]}{label}\033[0m"
            self.cli.err(f"{label}[{int(time.monotonic() - self._started_s):04d}] {text}\n")
            return
        timestamp = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        quoted = text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
        self.cli.err(f'time="{timestamp}" level={level} msg="{quoted}"\n')
