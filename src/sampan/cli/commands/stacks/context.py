"""The engine, progress display and warnings of the commands for atomic stacks."""

from sampan.cli.commands.compose.context import ComposeContext
from sampan.cli.commands.compose.display import StepDisplay
from sampan.cli.context import Context
from sampan.compose.stack.changes import StackChanges
from sampan.lib.text.flags import Flags


class StackContext(ComposeContext):
    """Compose's context, which builds and displays need, for one stack."""

    def __init__(self, cli: Context, flags: Flags, name: str) -> None:
        super().__init__(cli, flags)
        self.name = name

    @property
    def progress(self) -> str:
        return "quiet" if self.flags.get_bool("quiet") else super().progress

    def _log(self, level: str, text: str) -> None:
        self.err(f"{level.capitalize()}: {text}\n")

    def make_changes(self, display: StepDisplay | None = None) -> StackChanges:
        return StackChanges(self.api, self.name, display or StepDisplay(), self.warn)
