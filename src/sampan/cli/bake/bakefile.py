"""Evaluate bake files to variables, groups, and targets with their inherited attributes.

Files are read in order; a later file overrides individual attributes of a target. Variables take
their values from the environment, converted to their type or to that of their default.
"""

from __future__ import annotations

from sampan.cli.bake.attributes import (
    ATTRIBUTE_READERS,
    Overrides,
    UnknownTarget,
    merge_attributes,
    read_attribute,
)
from sampan.cli.bake.constraints import TypeScope
from sampan.cli.bake.expressions import (
    Expression,
    Spread,
    evaluate_collection,
    make_constant,
    translate_recursion_error,
)
from sampan.cli.bake.functions import SPECIAL_FORMS, call_builtin
from sampan.cli.bake.hcl import HclBlock, HclParser, parse_template
from sampan.cli.bake.values import BadHcl, to_boolean, to_number, to_text
from sampan.cli.building.fields import split_fields
from sampan.cli.type_hints import Any, Callable, Mapping, Sequence
from sampan.errors import InvalidArgument
from sampan.lib.jsontext import NotJson, decode

Target = dict[str, Any]


class BakeScope:
    """The scope of expressions: variables, other blocks' attributes, functions."""

    def __init__(self, file: BakeFile, local_values: Mapping[str, object] | None = None) -> None:
        self._file = file
        self._locals = local_values or {}

    def resolve(self, name: str) -> object:
        """Return the value of a local, `group`, `target` or a variable. Raises BadHcl."""
        if name in self._locals:
            return self._locals[name]
        if name in {"group", "target"}:
            return _LazyObject(
                lambda label: _LazyObject(lambda key: self._file.get_attribute(name, label, key))
            )
        return self._file.get_variable(name)

    def call(self, name: str, arguments: Sequence[Expression]) -> object:
        """Call a function; one that the bake file defines overrides a built-in function.

        `can`, `convert` and `try` get their arguments unevaluated and can't be overridden. A
        defined function does not see the caller's locals. Raises BadHcl.
        """
        if name in SPECIAL_FORMS:
            return SPECIAL_FORMS[name](self, *arguments)
        values: list[object] = []
        for value in (argument(self) for argument in arguments):
            values += value if isinstance(value, Spread) else [value]
        function = self._file.functions.get(name)
        if function is None:
            return call_builtin(name, values)
        names = list(map(str, evaluate_collection(function, "params", _IdentifierScope(), list)))
        variadic = (
            function["variadic_params"](_IdentifierScope())
            if "variadic_params" in function
            else None
        )
        if len(values) < len(names) or (variadic is None and len(values) > len(names)):
            raise BadHcl(f"{name} takes {len(names)} arguments")
        if "result" not in function:
            raise BadHcl(f"{name} needs a result")
        bindings = dict(zip(names, values, strict=False))
        if variadic is not None:
            bindings[str(variadic)] = values[len(names) :]
        return function["result"](BakeScope(self._file, bindings))

    def extend(self, names: Mapping[str, object]) -> BakeScope:
        """Return a new scope that also has the given local names."""
        return BakeScope(self._file, {**self._locals, **names})


class _LazyObject:
    """An object whose members are evaluated on access."""

    def __init__(self, get_member: Callable[[str], object]) -> None:
        self._get_member = get_member

    def __getitem__(self, name: str) -> object:
        return self._get_member(name)


class _IdentifierScope:
    """A scope in which each bare name evaluates to itself, for lists of parameters."""

    def resolve(self, name: str) -> object:
        """Return the name itself as its value."""
        return name

    def call(self, name: str, _arguments: Sequence[Expression]) -> object:
        """Raise BadHcl, because a list of parameter names can't contain calls."""
        raise BadHcl(f"{name} can't be called here")

    def extend(self, _names: Mapping[str, object]) -> _IdentifierScope:
        """Return this scope unchanged, ignoring the names."""
        return self


class BakeFile:
    """All bake files of a command; `environment` overrides the defaults of variables."""

    def __init__(
        self, environment: Mapping[str, str], builtin_variables: Mapping[str, str]
    ) -> None:
        self._environment = environment
        self._values: dict[str, object] = dict(builtin_variables)
        self._constants: dict[str, Expression] = {}
        self._variables: dict[str, HclBlock] = {}
        self._evaluating: list[str] = []
        self._targets: list[HclBlock] = []
        self._expanded_targets: dict[str, list[tuple[dict[str, Expression], BakeScope]]] = {}
        self.warnings: set[str] = set()
        self.functions: dict[str, dict[str, Expression]] = {}
        self.groups: dict[str, dict[str, Expression]] = {}

    # Reading

    def add_text(self, name: str, text: str) -> None:
        """Parse and add an HCL or JSON file. Raises InvalidArgument, which names the file."""
        try:
            with translate_recursion_error():
                if name.endswith(".json") or text.lstrip().startswith("{"):
                    self._add_json(decode(text))
                else:
                    self._add_file(HclParser(text).parse_file())
        except (BadHcl, NotJson) as error:
            raise InvalidArgument(f"{name}: {error}") from error

    def _add_json(self, values: Mapping[str, Any]) -> None:
        """Add the blocks and constants of a decoded JSON file, whose strings are templates.

        Raises BadHcl if a block is not an object.
        """
        file = HclBlock()
        for kind, members in values.items():
            if kind not in _BLOCK_TYPES:
                file.attributes[kind] = _compile_json(members)
                continue
            for name, attributes in members.items():
                if not isinstance(attributes, dict):
                    raise BadHcl(f"{kind} {name} must be an object")
                block = HclBlock(kind, name)
                block.attributes = {key: _compile_json(value) for key, value in attributes.items()}
                file.blocks.append(block)
        self._add_file(file)

    def add_targets(self, targets: Mapping[str, Target]) -> None:
        """Add targets whose values are literal, and make them the default group."""
        for name, target in targets.items():
            block = HclBlock("target", name)
            block.attributes = {key: make_constant(value) for key, value in target.items()}
            self._targets.append(block)
        self.groups["default"] = {"targets": make_constant(list(targets))}

    def _add_file(self, file: HclBlock) -> None:
        """Add the constants, variables, functions, groups and targets of a parsed file.

        A variable or function replaces an earlier one, a group is merged, and target blocks
        accumulate. Raises BadHcl for an unknown block type.
        """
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

    def get_variable(self, name: str) -> object:
        """Return a variable's value, evaluating it on first use. Raises BadHcl."""
        if name not in self._values:
            if name in self._evaluating:
                raise BadHcl(f"variable {name!r} depends on itself")
            self._evaluating.append(name)
            try:
                self._values[name] = self._evaluate(name)
            finally:
                self._evaluating.pop()
        return self._values[name]

    def _evaluate(self, name: str) -> object:
        """Compute a constant's or variable's value; the environment overrides a default.

        For a typed variable, `NAME_JSON` takes precedence over `NAME`. An unset variable without
        type or default is "". Raises BadHcl for an unknown name.
        """
        if name in self._constants:
            return self._constants[name](BakeScope(self))
        if name not in self._variables:
            raise BadHcl(f"unknown variable {name!r}")
        attributes = self._variables[name].attributes
        convert: Any = attributes["type"](TypeScope()) if "type" in attributes else None
        default = attributes["default"](BakeScope(self)) if "default" in attributes else None
        json_value = self._environment.get(f"{name}_JSON")
        env_value = self._environment.get(name)
        if convert and json_value is not None and f"{name}_JSON" not in self._variables:
            return convert(decode(json_value))
        if env_value is None:
            return convert(default) if convert else "" if "default" not in attributes else default
        return _convert(env_value, convert) if convert else _convert_like(env_value, default)

    def check_variables(self) -> None:
        """Evaluate all variables and their validation rules. Raises BadHcl."""
        for name, block in self._variables.items():
            self.get_variable(name)
            for rule in block.blocks:
                if not to_boolean(rule.attributes["condition"](BakeScope(self))):
                    raise BadHcl(f"{name}: {rule.attributes['error_message'](BakeScope(self))}")

    def get_attribute(self, kind: str, label: str, key: str) -> object:
        """Return a group's or target's own, not inherited, attribute, or None. Raises BadHcl."""
        if kind == "group":
            blocks = [(self.groups[label], BakeScope(self))] if label in self.groups else []
        else:
            blocks = self.expand_targets().get(label, [])
        if not blocks:
            raise BadHcl(f"unknown {kind} {label!r}")
        values = [attributes[key](scope) for attributes, scope in blocks if key in attributes]
        value = values[-1] if values else None
        return read_attribute(key, value) if key in ATTRIBUTE_READERS else value

    @translate_recursion_error()
    def expand_targets(self) -> dict[str, list[tuple[dict[str, Expression], BakeScope]]]:
        """Return each target's blocks with their scopes; the result is cached.

        A block with a `matrix` becomes several targets, and its label is added to `groups`. Raises
        BadHcl.
        """
        if not self._expanded_targets:
            for block in self._targets:
                if "name" in block.attributes and "matrix" not in block.attributes:
                    raise BadHcl(f"target {block.label}: name requires matrix")
                attributes = {
                    key: attribute
                    for key, attribute in block.attributes.items()
                    if key not in _MATRIX_ATTRIBUTES
                }
                target_names = []
                for scope in _expand_matrix(block.attributes, BakeScope(self)):
                    name = to_text(block.attributes.get("name", make_constant(block.label))(scope))
                    self._expanded_targets.setdefault(name, []).append((attributes, scope))
                    target_names.append(name)
                if target_names != [block.label]:
                    self.groups[block.label] = {"targets": make_constant(target_names)}
        return self._expanded_targets

    @translate_recursion_error()
    def list_targets(self, overrides: Overrides | None = None) -> dict[str, Target]:
        """Return all targets with their inherited attributes and `overrides` applied.

        Validates the variables first, and adds unknown attributes to `warnings`. Raises
        InvalidArgument, or UnknownTarget for an undefined parent.
        """
        self.check_variables()
        targets: dict[str, Target] = {}
        for name, blocks in self.expand_targets().items():
            targets[name] = {}
            for attributes, scope in blocks:
                for key in attributes.keys() - ATTRIBUTE_READERS:
                    self.warnings.add(f"target {name}: unknown attribute {key} has no effect")
                try:
                    merge_attributes(targets[name], _evaluate_attributes(attributes, scope))
                except BadHcl as error:
                    raise BadHcl(f"target {name}: {error}") from error
        return {name: _resolve_inheritance(name, targets, overrides, ()) for name in targets}

    @translate_recursion_error()
    def expand_groups(
        self, requested: Sequence[str], targets: Mapping[str, Target]
    ) -> tuple[list[str], dict[str, list[str]]]:
        """Expand the groups in `requested`, and return the target names and the expanded groups.

        Raises BadHcl, UnknownTarget.
        """
        selected: list[str] = []
        groups: dict[str, list[str]] = {}
        stack = list(requested)[::-1]
        while stack:
            name = stack.pop()
            if name in groups:
                continue
            if name in self.groups:
                members = evaluate_collection(self.groups[name], "targets", BakeScope(self), list)
                groups[name] = [to_text(item) for item in members]
                stack += reversed(groups[name])
            elif name in targets:
                selected.append(name)
            else:
                raise UnknownTarget(name)
        return list(dict.fromkeys(selected)), groups


_BLOCK_TYPES = frozenset(("function", "group", "target", "variable"))
_MATRIX_ATTRIBUTES = frozenset(("matrix", "name"))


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


def _convert_like(text: str, default: object) -> object:
    """Convert an environment variable's text to the type of `default`. Raises BadHcl."""
    if isinstance(default, list | dict):
        raise BadHcl(f"{text!r} can't override a list or object variable that has no type")
    if isinstance(default, bool):
        return to_boolean(text)
    return text if default is None or isinstance(default, str) else to_number(text)


def _convert(text: str, convert: Callable[[object], object]) -> object:
    """Convert a string, trying it as a scalar, as `a,b` and as `a:b,c:d`. Raises BadHcl."""
    items = split_fields(text)
    try:
        return convert(text)
    except BadHcl:
        try:
            return convert(items)
        except BadHcl:
            if not all(":" in item for item in items):
                raise
            return convert(dict(item.split(":", 1) for item in items))


def _expand_matrix(attributes: Mapping[str, Expression], base_scope: BakeScope) -> list[BakeScope]:
    """Return one scope for each combination of the matrix's values.

    Without a matrix, returns only `base_scope`. Raises BadHcl if a value is not a list.
    """
    if "matrix" not in attributes:
        return [base_scope]
    scopes = [base_scope]
    matrix = evaluate_collection(attributes, "matrix", base_scope, dict)
    for key, values in matrix.items():
        if not isinstance(values, list):
            raise BadHcl(f"{key} of a matrix must be a list")
        scopes = [scope.extend({key: value}) for scope in scopes for value in values]
    return scopes


def _evaluate_attributes(attributes: Mapping[str, Expression], scope: BakeScope) -> Target:
    """Evaluate a bake target's known attributes in the scope."""
    return {
        key: read_attribute(key, attributes[key](scope))
        for key in attributes
        if key in ATTRIBUTE_READERS
    }


def _resolve_inheritance(
    name: str,
    targets: Mapping[str, Target],
    overrides: Overrides | None,
    visiting: tuple[str, ...],
) -> Target:
    """Return a target merged over the targets that it inherits, with the overrides applied.

    Drops `inherits` and empty `contexts` entries; `network = "host"` adds the `network.host`
    entitlement. Raises UnknownTarget, or InvalidArgument for an inheritance cycle.
    """
    if name not in targets:
        raise UnknownTarget(name)
    if name in visiting:
        raise InvalidArgument(f"target {name} inherits from itself")
    attributes = targets[name]
    merged: Target = {}
    for parent in attributes.get("inherits") or ():
        merge_attributes(
            merged, _resolve_inheritance(parent, targets, overrides, (*visiting, name))
        )
    merge_attributes(merged, attributes)
    merged.pop("inherits", None)
    if merged.get("network") == "host":
        merge_attributes(merged, {"entitlements": ["network.host"]})
    contexts = merged.get("contexts", {}).items()
    merged["contexts"] = {name: source for name, source in contexts if source}
    if overrides:
        overrides.apply(name, merged)
    return merged
