"""Parses tokens into a syntax tree. Errors are those of Go's text/template/parse."""

from __future__ import annotations

from sampan.lib.gotemplate.lexer import make_parse_error, scan_tokens, unquote
from sampan.lib.gotemplate.nodes import (
    ActionNode,
    BlockNode,
    CommandNode,
    Constant,
    Dot,
    Field,
    Function,
    Group,
    Jump,
    PipelineNode,
    TemplateError,
    TemplateNode,
    Text,
    Variable,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Container

    from sampan.lib.gotemplate.lexer import Token

_KEYWORDS = frozenset(
    {"if", "else", "end", "range", "with", "break", "continue", "define", "template", "block"}
)
_LITERALS: dict[str, object] = {"true": True, "false": False, "nil": None}


def parse(text: str, functions: Container[str]) -> list[TemplateNode]:
    """Parse a template into nodes; `functions` are the names it may call. Raises TemplateError."""
    parser = _Parser(text, functions)
    nodes, stop = parser.parse_nodes()
    if stop:
        raise parser.make_error(f"unexpected {{{{{stop}}}}}")
    return nodes


class _Parser:
    def __init__(self, text: str, functions: Container[str]) -> None:
        self.text = text
        self.functions = functions
        self._tokens = list(scan_tokens(text))
        self._index = 0
        self._range_depth = 0  # current `range` nesting depth

    def make_error(self, reason: str) -> TemplateError:
        """Build, without raising it, a syntax error at the current token."""
        offset = self._tokens[min(self._index, len(self._tokens) - 1)][1] if self._tokens else 0
        return make_parse_error(self.text, offset, reason)

    def peek(self) -> Token:
        """Return the current token without consuming it, or an "end of text" token."""
        if self._index < len(self._tokens):
            return self._tokens[self._index]
        return "end of text", len(self.text), ""

    def consume(self) -> Token:
        token = self.peek()
        self._index += 1
        return token

    def skip_space(self) -> None:
        while self.peek()[0] == "space":
            self._index += 1

    def parse_nodes(self, *, inside: str = "") -> tuple[list[TemplateNode], str]:
        """Parse nodes up to `end` or `else`; return them with that keyword, or "" at EOF.

        Consumes the closing braces of `end`, but not of `else`. If `inside` names an open block,
        EOF raises TemplateError.
        """
        nodes: list[TemplateNode] = []
        while self._index < len(self._tokens):
            kind, offset, value = self.consume()
            if kind == "text":
                nodes.append(Text(offset, value))
                continue
            self.skip_space()
            kind, offset, value = self.peek()
            if kind == "word" and value in _KEYWORDS:
                self.consume()
                if value in {"end", "else"}:
                    if value == "end":
                        self._expect_close(value)
                    return nodes, value
                nodes.append(self._parse_keyword(offset, value))
                continue
            nodes.append(ActionNode(self._parse_pipeline("command")))
            self._expect_close("command")
        if inside:
            raise make_parse_error(self.text, len(self.text), "unexpected EOF")
        return nodes, ""

    def _expect_close(self, context: str) -> None:
        """Consume the action's closing braces, or raise an error that names `context`."""
        self.skip_space()
        kind, _, value = self.consume()
        if kind != "close":
            raise self.make_error(f'unexpected "{value}" in {context}')

    def _parse_keyword(self, offset: int, keyword: str) -> TemplateNode:
        """Parse a control block, `break` or `continue`.

        Raises TemplateError for `define`, `template` and `block`, and for a jump outside `range`.
        """
        if keyword in {"break", "continue"}:
            self._expect_close(keyword)
            if not self._range_depth:
                raise self.make_error(f"{{{{{keyword}}}}} outside {{{{range}}}}")
            return Jump(offset, keyword)
        if keyword in {"define", "template", "block"}:
            raise self.make_error(f"{{{{{keyword}}}}} is not available in a format")
        return self._parse_control(offset, keyword)

    def _parse_control(self, offset: int, keyword: str) -> BlockNode:
        """Parse an `if`, `with` or `range` block, with its `else` branch, up to its end."""
        pipeline = self._parse_pipeline(keyword)
        self._expect_close(keyword)
        self._range_depth += keyword == "range"
        body, stop = self.parse_nodes(inside=keyword)
        self._range_depth -= keyword == "range"
        otherwise: list[TemplateNode] = []
        if stop == "else":
            self.skip_space()
            kind, position, value = self.peek()
            if kind == "word" and value in {"if", "with"}:
                self.consume()
                otherwise = [self._parse_control(position, value)]
            else:
                self._expect_close("else")
                otherwise, stop = self.parse_nodes(inside=keyword)
                if stop == "else":
                    raise self.make_error("expected end; found {{else}}")
        return BlockNode(offset, keyword, pipeline, body, otherwise)

    def _parse_declaration(self) -> tuple[list[str], bool]:
        """Consume any variables before `:=` or `=`; return them and whether it was `:=`.

        Without a declaration or assignment, consumes nothing and returns ([], False).
        """
        start = self._index
        names: list[str] = []
        while True:
            self.skip_space()
            kind, _, value = self.consume()
            if kind != "variable":
                break
            names.append(value)
            self.skip_space()
            kind, _, value = self.consume()
            if kind in {":=", "="}:
                return names, kind == ":="
            if kind != ",":
                break
        self._index = start
        return [], False

    def _parse_pipeline(self, context: str) -> PipelineNode:
        """Parse an optional declaration and commands joined by `|`, up to the closing token.

        Raises TemplateError naming `context` if a command is missing.
        """
        self.skip_space()
        offset = self.peek()[1]
        names, declares = self._parse_declaration()
        commands: list[CommandNode] = []
        while True:
            arguments = self._parse_operands()
            if arguments:
                commands.append(CommandNode(arguments))
            elif self.peek()[0] == "|" or commands:
                raise self.make_error(f"missing value for {context}")
            self.skip_space()
            if self.peek()[0] != "|":
                break
            self.consume()
        if not commands:
            raise self.make_error(f"missing value for {context}")
        return PipelineNode(offset, commands, names, declares=declares)

    def _parse_operands(self) -> list[TemplateNode]:
        """Parse operands up to `}}`, `|` or `)`, which is not consumed. Raises TemplateError."""
        arguments: list[TemplateNode] = []
        while True:
            self.skip_space()
            kind, _, value = self.peek()
            if kind in {"close", "|", ")"}:
                return arguments
            operand = self._parse_operand()
            if operand is None:
                raise self.make_error(
                    f'unexpected "{value}" in operand' if value else "unexpected EOF"
                )
            arguments.append(operand)

    def _parse_operand(self) -> TemplateNode | None:
        """Parse a term and the field chain that follows it; None if no term starts here."""
        operand = self._parse_term()
        if operand is None or self.peek()[0] != "field":
            return operand
        position = self.peek()[1]
        names: list[str] = []
        source = str(operand)
        while self.peek()[0] == "field":
            value = self.consume()[2]
            names.append(value[1:])
            source += value
        if isinstance(operand, Field) and operand.operand is None:
            return Field(position, source, [*operand.names, *names])
        return Field(position, source, names, operand)

    def _parse_term(self) -> TemplateNode | None:
        """Consume and parse one term or parenthesized pipeline; None for any other token.

        A character literal becomes its code point. Raises TemplateError.
        """
        kind, offset, value = self.consume()
        if kind == "field":
            return Field(offset, value, [value[1:]])
        if kind == "dot":
            return Dot(offset, ".")
        if kind == "variable":
            return Variable(offset, value)
        if kind == "word":
            return self._parse_word(offset, value)
        if kind in {"string", "raw"}:
            return Constant(offset, value, unquote(value))
        if kind == "char":
            return Constant(offset, value, ord(unquote(value)))
        if kind == "number":
            return Constant(offset, value, self._parse_number(value))
        if kind == "(":
            pipeline = self._parse_pipeline("parenthesized pipeline")
            self.skip_space()
            if self.consume()[0] != ")":
                raise self.make_error("unclosed left paren")
            return Group(offset, pipeline)
        return None

    def _parse_word(self, offset: int, value: str) -> TemplateNode:
        """Return the node for `true`, `false`, `nil` or a known function. Raises TemplateError."""
        if value in _LITERALS:
            return Constant(offset, value, _LITERALS[value])
        if value not in self.functions:
            raise self.make_error(f'function "{value}" not defined')
        return Function(offset, value)

    def _parse_number(self, value: str) -> object:
        """Parse an integer, with an optional base prefix, or else a float. Raises TemplateError."""
        try:
            return int(value, 0)
        except ValueError:
            pass
        try:
            return float(value)
        except ValueError as error:
            raise self.make_error(f"bad number syntax: {value!r}".replace("'", '"')) from error
