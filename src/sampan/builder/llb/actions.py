"""The actions of one file operation, as vertices: one for each state that others ask for.

    input            the state that an action changes      -1: the empty one
    secondaryInput   the state that a copy reads

Both count the operation's inputs first, then its actions: an action may go on with what another has
made, or copy from it.
"""

from collections.abc import Callable, Sequence

from sampan.builder.graph import Vertex
from sampan.builder.llb.errors import BadDefinition
from sampan.builder.llb.files import Action
from sampan.lib.dataclass import KW_ONLY, dataclass, field
from sampan.wire.buildkit.llb import FileAction

Make = Callable[[Sequence[Action], Sequence[Vertex], str], Vertex]


@dataclass(slots=True, eq=False, repr=False)
class ActionLowering:
    """`as_state` makes something to build on of an input, `make` a vertex of actions in a row."""

    actions: Sequence[FileAction]
    inputs: Sequence[Vertex]
    _: KW_ONLY
    scratch: Vertex
    as_state: Callable[[Vertex], Vertex]
    make: Make
    _made: dict[int, Vertex] = field(default_factory=dict)

    def outputs(self) -> dict[int, Vertex]:
        """Raises BadDefinition."""
        return {
            action.output: self._after(place)
            for place, action in enumerate(self.actions)
            if action.output >= 0
        }

    def _after(self, place: int) -> Vertex:
        """The state that an action leaves."""
        if place in self._made:
            return self._made[place]
        row = self._row(place)
        first = row[0].input
        base = self.scratch if first < 0 else self.as_state(self.inputs[first])
        sources: list[Vertex] = []
        steps = []
        for action in row:
            if action.copy is not None:
                sources.append(self._source(action.secondaryInput, place))
            steps.append(Action(action, len(sources) if action.copy is not None else 0))
        vertex = self._made[place] = self.make(steps, (base, *sources), _told(row))
        return vertex

    def _row(self, place: int) -> list[FileAction]:
        """An action with those before it that it goes on with."""
        row = [self.actions[place]]
        while row[0].input >= len(self.inputs):
            before = row[0].input - len(self.inputs)
            _check_order(before, place)
            row.insert(0, self.actions[before])
            place = before
        return row

    def _source(self, number: int, place: int) -> Vertex:
        if number < 0:
            return self.scratch
        if number < len(self.inputs):
            return self.inputs[number]
        _check_order(number - len(self.inputs), place)
        return self._after(number - len(self.inputs))


def _check_order(before: int, place: int) -> None:
    if before >= place:
        raise BadDefinition("an input that its action can't have")


def _told(row: Sequence[FileAction]) -> str:
    words = []
    for one in row:
        if one.copy is not None:
            words.append(f"copy {one.copy.src} {one.copy.dest}")
        for name in ("mkfile", "mkdir", "rm"):
            made = getattr(one, name)
            words += [f"{name} {made.path}"] if made is not None else []
    return ", ".join(words) or "file"
