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
from sampan.lib.structs import BaseComponent
from sampan.wire.buildkit.llb import FileAction

VertexFactory = Callable[[Sequence[PlannedAction], Sequence[Vertex], str], Vertex]


class ActionLowering(BaseComponent):
    """Turns file actions into vertices.

    `as_state` converts an input to a base image; `make_vertex` returns one vertex for a chain of
    actions.
    """

    actions: Sequence[FileAction]
    inputs: Sequence[Vertex]
    scratch: Vertex
    as_state: Callable[[Vertex], Vertex]
    make_vertex: VertexFactory
    _vertices: dict[int, Vertex] = field(default_factory=dict)

    def lower_outputs(self) -> dict[int, Vertex]:
        """Return the vertex of each output, by its number. Raises BadDefinition."""
        return {
            action.output: self._lower_action(index)
            for index, action in enumerate(self.actions)
            if action.output >= 0
        }

    def _lower_action(self, index: int) -> Vertex:
        """Return the vertex of the state after the action at `index`; memoized.

        The vertex applies the action's whole chain. Its inputs are the base state and the source of
        each copy.
        """
        if index in self._vertices:
            return self._vertices[index]
        chain = self._list_chain(index)
        first = chain[0].input
        base = self.scratch if first < 0 else self.as_state(self.inputs[first])
        sources: list[Vertex] = []
        steps = []
        for action in chain:
            if action.copy is not None:
                sources.append(self._find_source(action.secondaryInput, index))
            steps.append(PlannedAction(action, len(sources) if action.copy is not None else 0))
        vertex = self._vertices[index] = self.make_vertex(
            steps, (base, *sources), _describe_actions(chain)
        )
        return vertex

    def _list_chain(self, index: int) -> list[FileAction]:
        """Return an action with the earlier actions that it builds on, in order.

        Raises BadDefinition if an action builds on itself or on a later action.
        """
        chain = [self.actions[index]]
        while chain[0].input >= len(self.inputs):
            input_index = chain[0].input - len(self.inputs)
            _check_order(input_index, index)
            chain.insert(0, self.actions[input_index])
            index = input_index
        return chain

    def _find_source(self, number: int, index: int) -> Vertex:
        """Resolve input `number` of action `index`: scratch, an input or an earlier action."""
        if number < 0:
            return self.scratch
        if number < len(self.inputs):
            return self.inputs[number]
        _check_order(number - len(self.inputs), index)
        return self._lower_action(number - len(self.inputs))


def _check_order(input_index: int, index: int) -> None:
    """Raise BadDefinition unless action `input_index` precedes action `index`, its user."""
    if input_index >= index:
        raise BadDefinition("an input that its action can't have")


def _describe_actions(chain: Sequence[FileAction]) -> str:
    """Return a label like "copy SRC DEST, mkdir PATH", without symlink actions; "file" if empty."""
    descriptions = []
    for action in chain:
        if action.copy is not None:
            descriptions.append(f"copy {action.copy.src} {action.copy.dest}")
        for name in ("mkfile", "mkdir", "rm"):
            detail = getattr(action, name)
            descriptions += [f"{name} {detail.path}"] if detail is not None else []
    return ", ".join(descriptions) or "file"
