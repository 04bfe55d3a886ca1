"""Evaluate bake files to variables, groups, and targets with their inherited attributes.

Files are read in order; a later file overrides individual attributes of a target. Variables take
their values from the environment, converted to their type or to that of their default.
"""

from __future__ import annotations

from sampan.cli.bake.attributes import FORMS, Overrides, UnknownTarget, lay_over, read_attribute
from sampan.cli.bake.constraints import Kinds
from sampan.cli.bake.expressions import Expression, Spread, find_value, make_constant, refuse_depth
from sampan.cli.bake.functions import SPECIAL, call
from sampan.cli.bake.hcl import HclBlock, HclParser, parse_template
from sampan.cli.bake.values import BadHcl, to_boolean, to_number, to_text
from sampan.cli.building.fields import split_fields
from sampan.cli.hints import Any, Callable, Mapping, Sequence
from sampan.errors import InvalidArgument
from sampan.lib.jsontext import NotJson, decode

Target = dict[str, Any]


class BakeScope:
    """The scope of expressions: variables, other blocks' attributes, functions."""

    def __init__(self, file: BakeFile, more: Mapping[str, object] | None = None) -> None:
        self._file = file
        self._more = more or {}

    def find(self, name: str) -> object:
        """Return the value of a local, `group`, `target` or a variable. Raises BadHcl."""
        if name in self._more:
            return self._more[name]
        if name in {"group", "target"}:
            return _Members(
                lambda label: _Members(lambda key: self._file.find_attribute(name, label, key))
            )
        return self._file.find_variable(name)

    def call(self, name: str, arguments: Sequence[Expression]) -> object:
        """Call a built-in function or one that the bake file defines. Raises BadHcl."""
        if name in SPECIAL:
            return SPECIAL[name](self, *arguments)
        values: list[object] = []
        for value in (argument(self) for argument in arguments):
            values += value if isinstance(value, Spread) else [value]
        function = self._file.functions.get(name)
        if function is None:
            return call(name, values)
        names = list(map(str, find_value(function, "params", _Words(), list)))
        rest = function["variadic_params"](_Words()) if "variadic_params" in function else None
        if len(values) < len(names) or (rest is None and len(values) > len(names)):
            raise BadHcl(f"{name} takes {len(names)} arguments")
        if "result" not in function:
            raise BadHcl(f"{name} needs a result")
        more = dict(zip(names, values, strict=False))
        if rest is not None:
            more[str(rest)] = values[len(names) :]
        return function["result"](BakeScope(self._file, more))

    def extend(self, names: Mapping[str, object]) -> BakeScope:
        """Return a new scope that also has the given local names."""
        return BakeScope(self._file, {**self._more, **names})


class _Members:
    """An object whose members are evaluated on access."""

    def __init__(self, find: Callable[[str], object]) -> None:
        self._find = find

    def __getitem__(self, name: str) -> object:
        return self._find(name)


class _Words:
    """A scope in which each bare name evaluates to itself, for lists of parameters."""

    def find(self, name: str) -> object:
        """Return the name itself as its value."""
        return name

    def call(self, name: str, _arguments: Sequence[Expression]) -> object:
        """Raise BadHcl, because a list of parameter names can't contain calls."""
        raise BadHcl(f"{name} can't be called here")

    def extend(self, _names: Mapping[str, object]) -> _Words:
        """Return this scope unchanged, ignoring the names."""
        return self


class BakeFile:
    """All bake files of a command; `environment` overrides the defaults of variables."""

    def __init__(self, environment: Mapping[str, str], given: Mapping[str, str]) -> None:
        self._environment = environment
        self._values: dict[str, object] = dict(given)
        self._constants: dict[str, Expression] = {}
        self._variables: dict[str, HclBlock] = {}
        self._open: list[str] = []
        self._targets: list[HclBlock] = []
        self._named: dict[str, list[tuple[dict[str, Expression], BakeScope]]] = {}
        self.warnings: set[str] = set()
        self.functions: dict[str, dict[str, Expression]] = {}
        self.groups: dict[str, dict[str, Expression]] = {}

    # Reading

    def add_text(self, name: str, text: str) -> None:
        """Parse and add an HCL or JSON file. Raises InvalidArgument, which names the file."""
        try:
            with refuse_depth():
                if name.endswith(".json") or text.lstrip().startswith("{"):
                    self._add_values(decode(text))
                else:
                    self._add(HclParser(text).parse_file())
        except (BadHcl, NotJson) as error:
            raise InvalidArgument(f"{name}: {error}") from error

    def _add_values(self, values: Mapping[str, Any]) -> None:
        """Add the blocks of a decoded JSON file; its strings are templates, too."""
        file = HclBlock()
        for kind, members in values.items():
            if kind not in _BLOCKS:
                file.attributes[kind] = _compile_json(members)
                continue
            for name, attributes in members.items():
                if not isinstance(attributes, dict):
                    raise BadHcl(f"{kind} {name} must be an object")
                block = HclBlock(kind, name)
                block.attributes = {key: _compile_json(value) for key, value in attributes.items()}
                file.blocks.append(block)
        self._add(file)

    def add_targets(self, targets: Mapping[str, Target]) -> None:
        """Add targets whose values are literal, and make them the default group."""
        for name, target in targets.items():
            block = HclBlock("target", name)
            block.attributes = {key: make_constant(value) for key, value in target.items()}
            self._targets.append(block)
        self.groups["default"] = {"targets": make_constant(list(targets))}

    def _add(self, file: HclBlock) -> None:
        """Add the constants, variables, functions, groups and targets of a parsed file."""
        self._constants |= file.attributes
        for block in file.blocks:
            if block.kind == "variable":
                self._variables[block.label] = block
            elif block.kind == "function":
                self.functions[block.label] = block.attributes
            elif block.kind == "group":
                self.groups.setdefault(block.label, {}).update(block.attributes)
            elif block.kind == "target":
                self._targets.append(block)
            else:
                raise BadHcl(f"unknown block {block.kind!r}")

    # Values

    def find_variable(self, name: str) -> object:
        """Return a variable's value, evaluating it on first use. Raises BadHcl."""
        if name not in self._values:
            if name in self._open:
                raise BadHcl(f"variable {name!r} depends on itself")
            self._open.append(name)
            try:
                self._values[name] = self._evaluate(name)
            finally:
                self._open.pop()
        return self._values[name]

    def _evaluate(self, name: str) -> object:
        """Compute a constant's or variable's value; the environment overrides a default."""
        if name in self._constants:
            return self._constants[name](BakeScope(self))
        if name not in self._variables:
            raise BadHcl(f"unknown variable {name!r}")
        attributes = self._variables[name].attributes
        kind: Any = attributes["type"](Kinds()) if "type" in attributes else None
        default = attributes["default"](BakeScope(self)) if "default" in attributes else None
        in_json = self._environment.get(f"{name}_JSON")
        given = self._environment.get(name)
        if kind and in_json is not None and f"{name}_JSON" not in self._variables:
            return kind(decode(in_json))
        if given is None:
            return kind(default) if kind else "" if "default" not in attributes else default
        return _convert(given, kind) if kind else _convert_like(given, default)

    def check_variables(self) -> None:
        """Evaluate all variables and their validation rules. Raises BadHcl."""
        for name, block in self._variables.items():
            self.find_variable(name)
            for rule in block.blocks:
                if not to_boolean(rule.attributes["condition"](BakeScope(self))):
                    raise BadHcl(f"{name}: {rule.attributes['error_message'](BakeScope(self))}")

    def find_attribute(self, kind: str, label: str, key: str) -> object:
        """Return a group's or target's own, not inherited, attribute, or None. Raises BadHcl."""
        if kind == "group":
            blocks = [(self.groups[label], BakeScope(self))] if label in self.groups else []
        else:
            blocks = self.name_targets().get(label, [])
        if not blocks:
            raise BadHcl(f"unknown {kind} {label!r}")
        values = [attributes[key](names) for attributes, names in blocks if key in attributes]
        value = values[-1] if values else None
        return read_attribute(key, value) if key in FORMS else value

    @refuse_depth()
    def name_targets(self) -> dict[str, list[tuple[dict[str, Expression], BakeScope]]]:
        """Return each target's blocks with their scopes; the result is cached.

        A block with a `matrix` becomes several targets, and its label is added to `groups`. Raises
        BadHcl.
        """
        if not self._named:
            for block in self._targets:
                if "name" in block.attributes and "matrix" not in block.attributes:
                    raise BadHcl(f"target {block.label}: name requires matrix")
                own = {
                    key: attribute
                    for key, attribute in block.attributes.items()
                    if key not in _NAMING
                }
                made = []
                for names in _expand_matrix(block.attributes, BakeScope(self)):
                    name = to_text(block.attributes.get("name", make_constant(block.label))(names))
                    self._named.setdefault(name, []).append((own, names))
                    made.append(name)
                if made != [block.label]:
                    self.groups[block.label] = {"targets": make_constant(made)}
        return self._named

    @refuse_depth()
    def list_targets(self, overrides: Overrides | None = None) -> dict[str, Target]:
        """Return all targets with their inherited attributes and `overrides` applied.

        Validates the variables first, and adds unknown attributes to `warnings`. Raises
        InvalidArgument, or UnknownTarget for an undefined parent.
        """
        self.check_variables()
        targets: dict[str, Target] = {}
        for name, blocks in self.name_targets().items():
            targets[name] = {}
            for attributes, names in blocks:
                for key in attributes.keys() - FORMS:
                    self.warnings.add(f"target {name}: unknown attribute {key} has no effect")
                try:
                    lay_over(targets[name], _read_all(attributes, names))
                except BadHcl as error:
                    raise BadHcl(f"target {name}: {error}") from error
        return {name: _inherit(name, targets, overrides, ()) for name in targets}

    @refuse_depth()
    def list_chosen(
        self, asked: Sequence[str], targets: Mapping[str, Target]
    ) -> tuple[list[str], dict[str, list[str]]]:
        """Expand the groups in `asked`, and return the target names and the expanded groups.

        Raises BadHcl, UnknownTarget.
        """
        chosen: list[str] = []
        groups: dict[str, list[str]] = {}
        rest = list(asked)[::-1]
        while rest:
            name = rest.pop()
            if name in groups:
                continue
            if name in self.groups:
                inner = find_value(self.groups[name], "targets", BakeScope(self), list)
                groups[name] = [to_text(item) for item in inner]
                rest += reversed(groups[name])
            elif name in targets:
                chosen.append(name)
            else:
                raise UnknownTarget(name)
        return list(dict.fromkeys(chosen)), groups


_BLOCKS = frozenset(("function", "group", "target", "variable"))
_NAMING = frozenset(("matrix", "name"))


def _compile_json(value: object) -> Expression:
    """Convert a JSON value to an expression in which strings are HCL templates."""
    if isinstance(value, str):
        return parse_template(value)
    if isinstance(value, list):
        items = [_compile_json(item) for item in value]
        return lambda scope: [item(scope) for item in items]
    if isinstance(value, dict):
        members = {key: _compile_json(member) for key, member in value.items()}
        return lambda scope: {key: member(scope) for key, member in members.items()}
    return make_constant(value)


def _convert_like(given: str, default: object) -> object:
    """Convert an environment variable's text to the type of `default`. Raises BadHcl."""
    if isinstance(default, list | dict):
        raise BadHcl(f"{given!r} can't override a list or object variable that has no type")
    if isinstance(default, bool):
        return to_boolean(given)
    return given if default is None or isinstance(default, str) else to_number(given)


def _convert(given: str, kind: Callable[[object], object]) -> object:
    """Convert a string, trying it as a scalar, as `a,b` and as `a:b,c:d`. Raises BadHcl."""
    items = split_fields(given)
    try:
        return kind(given)
    except BadHcl:
        try:
            return kind(items)
        except BadHcl:
            if not all(":" in item for item in items):
                raise
            return kind(dict(item.split(":", 1) for item in items))


def _expand_matrix(attributes: Mapping[str, Expression], names: BakeScope) -> list[BakeScope]:
    """Return one scope for each combination of the matrix's values."""
    if "matrix" not in attributes:
        return [names]
    scopes = [names]
    matrix = find_value(attributes, "matrix", names, dict)
    for key, values in matrix.items():
        if not isinstance(values, list):
            raise BadHcl(f"{key} of a matrix must be a list")
        scopes = [scope.extend({key: value}) for scope in scopes for value in values]
    return scopes


def _read_all(attributes: Mapping[str, Expression], names: BakeScope) -> Target:
    """Evaluate a bake target's known attributes in the scope."""
    return {key: read_attribute(key, attributes[key](names)) for key in attributes if key in FORMS}


def _inherit(
    name: str,
    targets: Mapping[str, Target],
    overrides: Overrides | None,
    on_the_way: tuple[str, ...],
) -> Target:
    """Return a target merged over the targets that it inherits, with the overrides applied.

    Raises UnknownTarget, or InvalidArgument for an inheritance cycle.
    """
    if name not in targets:
        raise UnknownTarget(name)
    if name in on_the_way:
        raise InvalidArgument(f"target {name} inherits from itself")
    own = targets[name]
    merged: Target = {}
    for parent in own.get("inherits") or ():
        lay_over(merged, _inherit(parent, targets, overrides, (*on_the_way, name)))
    lay_over(merged, own)
    merged.pop("inherits", None)
    if merged.get("network") == "host":
        lay_over(merged, {"entitlements": ["network.host"]})
    contexts = merged.get("contexts", {}).items()
    merged["contexts"] = {name: source for name, source in contexts if source}
    if overrides:
        overrides.apply(name, merged)
    return merged
