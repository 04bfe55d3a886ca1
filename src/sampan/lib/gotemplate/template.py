"""A parsed template, to be run over any number of values."""

from __future__ import annotations

from sampan.lib.gotemplate.execute import Execution
from sampan.lib.gotemplate.functions import FUNCTIONS
from sampan.lib.gotemplate.parser import parse

TYPE_CHECKING = False
if TYPE_CHECKING:
    from sampan.lib.gotemplate.functions import Functions


class Template:
    """A parsed Go template. Raises TemplateError if `text` is invalid.

    `functions` are those that it may call. `name` and `offset` go into error messages.
    """

    def __init__(
        self, text: str, *, name: str = "", offset: int = 0, functions: Functions = FUNCTIONS
    ) -> None:
        self._text = text
        self._name = name
        self._offset = offset
        self._functions = functions
        self._nodes = parse(text, functions)

    def render(self, data: object) -> str:
        """Run the template over `data` and return its output. Raises TemplateError."""
        execution = Execution(
            self._text,
            data,
            name=self._name,
            offset=self._offset,
            functions=self._functions,
        )
        execution.run(self._nodes, data)
        return execution.output
