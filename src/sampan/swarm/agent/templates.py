"""Go templates in services, configs and secrets, with swarmkit's template context (pure).

    hostname, environment, mounts   .Service.ID .Name .Labels; .Node.ID .Hostname .Platform;
                                    .Task.ID .Name .Slot
    secrets, configs with the       the same, and {{env "X"}} {{secret "target"}}
    driver `golang`                 {{config "target"}}

`.Task.Slot` of a global service's task, and of a job's first, is its node's id.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

from sampan.errors import InvalidArgument
from sampan.lib.gotemplate.functions import FUNCTIONS, FunctionError
from sampan.lib.gotemplate.nodes import TemplateError
from sampan.lib.gotemplate.template import Template
from sampan.lib.gotemplate.values import GoStruct, format_go_value
from sampan.swarm.model import Node, Task

if TYPE_CHECKING:  # a name that the module has for type checkers only
    from sampan.lib.gotemplate.functions import Functions

GOLANG = "golang"
TEMPLATE_MARKER = "{{"


class TemplateNotExpanded(InvalidArgument):
    def __init__(self, subject: str, reason: str) -> None:
        super().__init__(f"expanding {subject} failed: {reason}")


class TemplateExpander:
    """Expands templates in the context of one task and its node."""

    def __init__(self, task: Task, node: Node) -> None:
        description = node.description
        platform = GoStruct({"Architecture": description.architecture, "OS": description.os})
        slot = str(task.api_slot) if task.api_slot else node.id
        labels = dict(task.service_labels)
        service = GoStruct({"ID": task.service_id, "Name": task.service_name, "Labels": labels})
        self._context = GoStruct(
            {
                "Service": service,
                "Node": GoStruct(
                    {"ID": node.id, "Hostname": description.hostname, "Platform": platform}
                ),
                "Task": GoStruct({"ID": task.id, "Name": task.name, "Slot": slot}),
            }
        )

    def expand(self, text: str, subject: str, functions: Functions = FUNCTIONS) -> str:
        """Expand a template; `subject` names it in errors. Raises TemplateNotExpanded."""
        if TEMPLATE_MARKER not in text:
            return text
        try:
            return Template(text, name="expansion", functions=functions).render(self._context)
        except TemplateError as error:
            raise TemplateNotExpanded(subject, str(error)) from error

    def expand_payload(
        self,
        text: str,
        subject: str,
        *,
        env: Mapping[str, str],
        secret: Callable[[str], str | None],
        config: Callable[[str], str | None],
    ) -> str:
        """Expand a secret or config. Raises TemplateNotExpanded.

        `secret` and `config` look up the content of the task's files by target name. An unknown
        target is an error, while an unknown `env` variable is "".
        """
        functions: Functions = {
            **FUNCTIONS,
            "env": (1, 1, lambda name: env.get(format_go_value(name), "")),
            "secret": (1, 1, lambda name: _require(secret(format_go_value(name)), "secret", name)),
            "config": (1, 1, lambda name: _require(config(format_go_value(name)), "config", name)),
        }
        return self.expand(text, subject, functions)


def _require(text: str | None, kind: str, name: object) -> str:
    """Return the text, or raise a template error that the `kind` target `name` is missing."""
    if text is None:
        raise FunctionError(f"{kind} target {format_go_value(name)} not found")
    return text
