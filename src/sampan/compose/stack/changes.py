"""Send an atomic stack's deploy or rollback to a manager, and follow it."""

from __future__ import annotations

from sampan.compose.apply.changes import BaseChanges
from sampan.wire.extensions.features import STACK_RELEASES
from sampan.wire.projects.commands import format_stack_rollback_command

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.wire.projects.records import (
        StackDeployRequestJson,
        StackFileJson,
        StackPreviewJson,
        StackRollbackRequestJson,
        StackViewJson,
    )


class StackChanges(BaseChanges):
    """The changes of one stack. A stack is atomic while it has a history."""

    KIND = "stack"
    FEATURE = STACK_RELEASES
    LOST_HINT = "the swarm's leader finishes the change; `sampan stack history` shows the result"

    @property
    def _discard_hint(self) -> str:
        return f"; to end the change at once: {format_stack_rollback_command(self._project)} --now"

    def find_stack(self) -> StackViewJson | None:
        """Return the stack's state, or None unless it is atomic."""
        if not self.refresh_head() or not self.last_number:
            return None
        stack: StackViewJson | None = self._client.find(self._path)
        return stack

    def name_file(self, file: StackFileJson) -> str:
        """Return the name for a secret or config with this content. Changes nothing."""
        return str(self._client.post(f"{self._path}/file-name", body=file)["Name"])

    def preview_deploy(self, request: StackDeployRequestJson) -> StackPreviewJson:
        """Return the plan and all refusals. Networks, secrets and configs need not exist yet."""
        preview: StackPreviewJson = self._client.post(f"{self._path}/preview", body=request)
        return preview

    def deploy(self, request: StackDeployRequestJson) -> None:
        """Run a deploy and report its progress; Ctrl-C cancels it.

        Raises PlanOutdated before any change, EngineError for a refusal or a failure, and
        Unavailable if the result is unknown.
        """
        self._follow_or_cancel(self._post("changes", request), request["Id"])

    def preview_rollback(self, request: StackRollbackRequestJson) -> StackPreviewJson:
        preview: StackPreviewJson = self._client.post(
            f"{self._path}/rollback/preview", body=request
        )
        return preview

    def roll_back(self, request: StackRollbackRequestJson) -> None:
        """Run a rollback as `deploy` runs a deploy. Call `finish` after its success."""
        self._follow_or_cancel(self._post("rollback", request), request["Id"])

    def remove_history(self) -> None:
        """Leave atomic mode: delete the history, and end a running change where it is."""
        self._client.delete(self._path)
