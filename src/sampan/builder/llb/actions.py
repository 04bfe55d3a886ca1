"""The actions of one file operation, as vertices: one for each state that is referenced.

    input            the state that an action changes      -1: the empty one
    secondaryInput   the state that a copy reads

Both are indexes into the operation's inputs followed by its actions, so an action can build on, or
copy from, an earlier action's result.
"""

from collections.abc import Callable, Sequence

from msgspec import field

from sampan.builder.graph import Vertex
from sampan.builder.llb.files import PlannedAction
from sampan.builder.llb.programs import BadDefinition
from sampan.lib.structs import Collaborator
from sampan.wire.buildkit.llb import FileAction

Make = Callable[[Sequence[PlannedAction], Sequence[Vertex], str], Vertex]


class ActionLowering(Collaborator):
    """Turns file actions into vertices.

    `as_state` converts an input to a base image; `make` returns one vertex for a chain of actions.
    """

    actions: Sequence[FileAction]
    inputs: Sequence[Vertex]
    scratch: Vertex
    as_state: Callable[[Vertex], Vertex]
    make: Make
    _made: dict[int, Vertex] = field(default_factory=dict)

    def outputs(self) -> dict[int, Vertex]:
        """Return the vertex of each output, by its number. Raises BadDefinition."""
        return {
            action.output: self._lower_action(place)
            for place, action in enumerate(self.actions)
            if action.output >= 0
        }

    def _lower_action(self, place: int) -> Vertex:
        """Return the vertex of the state after the action at `index`."""
        if place in self._made:
            return self._made[place]
        row = self._list_chain(place)
        first = row[0].input
        base = self.scratch if first < 0 else self.as_state(self.inputs[first])
        sources: list[Vertex] = []
        steps = []
        for action in row:
            if action.copy is not None:
                sources.append(self._find_source(action.secondaryInput, place))
            steps.append(PlannedAction(action, len(sources) if action.copy is not None else 0))
        vertex = self._made[place] = self.make(steps, (base, *sources), _describe_actions(row))
        return vertex

    def _list_chain(self, place: int) -> list[FileAction]:
        """Return an action with the earlier actions that it builds on, in order."""
        row = [self.actions[place]]
        while row[0].input >= len(self.inputs):
            before = row[0].input - len(self.inputs)
            _check_order(before, place)
            row.insert(0, self.actions[before])
            place = before
        return row

    def _find_source(self, number: int, place: int) -> Vertex:
        """Resolve input `number` of action `place`: scratch, an input or an earlier action."""
        if number < 0:
            return self.scratch
        if number < len(self.inputs):
            return self.inputs[number]
        _check_order(number - len(self.inputs), place)
        return self._lower_action(number - len(self.inputs))


def _check_order(before: int, place: int) -> None:
    """Raise BadDefinition unless action `before` precedes action `place`, its user."""
    if before >= place:
        raise BadDefinition("an input that its action can't have")


def _describe_actions(row: Sequence[FileAction]) -> str:
    words = []
    for action in row:
        if action.copy is not None:
            words.append(f"copy {action.copy.src} {action.copy.dest}")
        for name in ("mkfile", "mkdir", "rm"):
            made = getattr(action, name)
            words += [f"{name} {made.path}"] if made is not None else []
    return ", ".join(words) or "file"
