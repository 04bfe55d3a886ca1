"""HCL as bake files use it: attributes, blocks, and expressions that become Python functions.

    variable "TAG" { default = "latest" }
    target "web" { tags = ["shop/web:${TAG}"] }

An expression is compiled to a function of its scope, in which names are looked up on evaluation.
The parser ignores line ends: in a valid file, no attribute begins like the rest of an expression.
"""

import re

from sampan.cli.bake.expressions import (
    OPERATORS_BY_PRECEDENCE,
    Expression,
    Scope,
    list_bindings,
    make_binary,
    make_constant,
    make_lookup,
    make_splat,
    make_spread,
)
from sampan.cli.bake.tokens import HclTokenizer
from sampan.cli.bake.values import to_boolean, to_number, to_text
from sampan.cli.type_hints import Callable

_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", '"': '"', "\\": "\\"}
_KEYWORD_CONSTANTS = {"true": True, "false": False, "null": None}


class HclBlock:
    """A block, `kind "label" { .. }`; the file itself is one without kind and label."""

    __slots__ = ("attributes", "blocks", "kind", "label")

    def __init__(self, kind: str = "", label: str = "") -> None:
        self.kind = kind
        self.label = label
        self.attributes: dict[str, Expression] = {}
        self.blocks: list[HclBlock] = []


class HclParser(HclTokenizer):
    """A single-use recursive descent parser for HCL. Syntax errors raise BadHcl."""

    # Structure

    def parse_file(self) -> HclBlock:
        """Parse the whole text, and return it as a block without kind and label."""
        root = HclBlock()
        self._advance()
        self._parse_body(root)
        if self._kind:
            raise self._make_error(f"unexpected {self._lexeme!r}")
        return root

    def _parse_body(self, block: HclBlock) -> None:
        """Parse attributes and nested blocks into `block`; a block keeps only its last label."""
        while self._kind == "name":
            name = self._advance()
            if self._accept("="):
                block.attributes[name] = self.parse_expression()
                continue
            label = ""
            while self._kind in {"quote", "name"}:
                label = self._parse_label() if self._kind == "quote" else self._advance()
            self._expect("{")
            inner = HclBlock(name, label)
            self._parse_body(inner)
            self._expect("}")
            block.blocks.append(inner)

    def _parse_label(self) -> str:
        """Read a quoted string literally, without escapes or interpolation."""
        start = self._offset
        self._offset = self._text.find('"', start) + 1
        if not self._offset:
            raise self._make_error("unterminated string")
        text = self._text[start : self._offset - 1]
        self._advance()
        return text

    # Expressions

    def parse_expression(self) -> Expression:
        """Parse an expression, including `a ? b : c`, of which only one branch is evaluated."""
        condition = self._parse_binary(0)
        if not self._accept("?"):
            return condition
        if_true = self.parse_expression()
        self._expect(":")
        if_false = self.parse_expression()
        return lambda scope: if_true(scope) if to_boolean(condition(scope)) else if_false(scope)

    def _parse_binary(self, level: int) -> Expression:
        """Parse binary operators of precedence `level` and tighter."""
        if level == len(OPERATORS_BY_PRECEDENCE):
            return self._parse_unary()
        left = self._parse_binary(level + 1)
        while self._kind == "sign" and self._lexeme in OPERATORS_BY_PRECEDENCE[level]:
            operation = OPERATORS_BY_PRECEDENCE[level][self._advance()]
            left = make_binary(operation, left, self._parse_binary(level + 1))
        return left

    def _parse_unary(self) -> Expression:
        """Parse a term with its accesses and any leading `!` or `-`."""
        if self._accept("!"):
            inner = self._parse_unary()
            return lambda scope: not to_boolean(inner(scope))
        if self._accept("-"):
            return make_binary(
                OPERATORS_BY_PRECEDENCE[4]["-"], make_constant(0), self._parse_unary()
            )
        return self._parse_postfix(self._parse_term())

    def _parse_postfix(self, operand: Expression) -> Expression:
        """Parse the `.name`, `[key]` and splat accesses that follow the expression `operand`."""
        while True:
            if self._accept("."):
                if self._accept("*"):
                    return self._parse_splat(operand)
                operand = make_lookup(operand, make_constant(self._advance()))
            elif self._accept("["):
                is_splat = self._accept("*")
                key = make_constant(None) if is_splat else self.parse_expression()
                self._expect("]")
                if is_splat:
                    return self._parse_splat(operand)
                operand = make_lookup(operand, key)
            else:
                return operand

    def _parse_splat(self, operand: Expression) -> Expression:
        """Parse the accesses after `.*` or `[*]`, to apply to each item of `operand`."""
        return make_splat(operand, self._parse_postfix(lambda scope: scope.resolve("*")))

    def _parse_term(self) -> Expression:
        """Parse a string, heredoc, number, name, call, list, object or parenthesized expression."""
        kind = self._kind
        if kind == "quote":
            return self._parse_string()
        if kind == "heredoc":
            return self._parse_heredoc()
        if kind == "number":
            text = self._advance()
            return make_constant(to_number(text))
        if kind == "name":
            return self._parse_name()
        if self._accept("("):
            term = self.parse_expression()
            self._expect(")")
            return term
        if self._accept("["):
            return self._parse_list()
        if self._accept("{"):
            return self._parse_object()
        raise self._make_error(f"unexpected {self._lexeme or 'end'!r}")

    def _parse_name(self) -> Expression:
        """Parse a keyword constant, a variable or a function call.

        A call may have a trailing comma and `list...` arguments, which are passed unevaluated to
        the scope.
        """
        name = self._advance()
        if name in _KEYWORD_CONSTANTS:
            return make_constant(_KEYWORD_CONSTANTS[name])
        if not self._accept("("):
            return lambda scope: scope.resolve(name)
        arguments = []
        while not self._accept(")"):
            arguments.append(self.parse_expression())
            if self._accept("..."):
                arguments.append(make_spread(arguments.pop()))
            if not self._accept(","):
                self._expect(")")
                break
        return lambda scope: scope.call(name, arguments)

    def _parse_list(self) -> Expression:
        """Parse a list or a `for` expression after its `[`."""
        if self._kind == "name" and self._lexeme == "for":
            return self._parse_for("]")
        items = []
        while not self._accept("]"):
            items.append(self.parse_expression())
            if not self._accept(","):
                self._expect("]")
                break
        return lambda scope: [item(scope) for item in items]

    def _parse_object(self) -> Expression:
        """Parse an object or a `for` expression after its `{`; a bare key is a literal name."""
        if self._kind == "name" and self._lexeme == "for":
            return self._parse_for("}")
        items = []
        while not self._accept("}"):
            key = make_constant(self._advance()) if self._kind == "name" else self._parse_term()
            if not self._accept(":"):
                self._expect("=")
            items.append((key, self.parse_expression()))
            self._accept(",")
        return lambda scope: {to_text(key(scope)): value(scope) for key, value in items}

    def _parse_for(self, end: str) -> Expression:
        """Parse `for [KEY,] VALUE in LIST : [KEY =>] VALUE[...] [if CONDITION]` up to `end`.

        The result is an object with `=>`, else a list. `...` groups the values of equal keys in
        lists.
        """
        list_scopes = self._parse_for_clause()
        self._expect(":")
        first = self.parse_expression()
        second = self.parse_expression() if self._accept("=>") else None
        is_grouped = self._accept("...")
        condition = make_constant(value=True)
        if self._kind == "name" and self._lexeme == "if":
            self._advance()
            condition = self.parse_expression()
        self._expect(end)

        def evaluate(scope: Scope) -> object:
            scopes = [
                inner_scope
                for inner_scope in list_scopes(scope)
                if to_boolean(condition(inner_scope))
            ]
            if second is None:
                return [first(element) for element in scopes]
            pairs = [(to_text(first(element)), second(element)) for element in scopes]
            if not is_grouped:
                return dict(pairs)
            return {key: [value for name, value in pairs if name == key] for key, _ in pairs}

        return evaluate

    def _parse_for_clause(self) -> Callable[[Scope], list[Scope]]:
        """Parse `for [KEY,] VALUE in LIST` into a function that returns each iteration's scope."""
        self._advance()
        names = [self._advance()]
        if self._accept(","):
            names.append(self._advance())
        if self._advance() != "in":
            raise self._make_error("expected 'in'")
        source = self.parse_expression()
        return lambda scope: [
            scope.extend(bindings) for bindings in list_bindings(names, source(scope))
        ]

    # Strings

    def _parse_string(self) -> Expression:
        """Parse a quoted string; the current token is its opening quote."""
        template = self.parse_template()
        self._advance()
        return template

    def _parse_heredoc(self) -> Expression:
        """Parse a heredoc as a template, up to its marker line; `<<-` removes the indentation."""
        match = re.compile(rf"^[ \t]*{self._heredoc_marker}\s*$", re.MULTILINE).search(
            self._text, self._offset
        )
        if match is None:
            raise self._make_error(f"unterminated heredoc {self._lexeme.strip()}")
        text = self._text[self._offset : match.start()]
        if self._lexeme.startswith("<<-"):
            import textwrap

            text = textwrap.dedent(text)
        self._offset = match.end()
        self._advance()
        return parse_template(text)

    def parse_template(self, *, quoted: bool = True) -> Expression:
        """Parse text with `${..}` and `%{..}` up to its closing quote, or to the end."""
        template = self._parse_parts(quoted=quoted)
        if self._kind:
            raise self._make_error(f"unexpected {self._lexeme!r}")
        self._offset += quoted
        return template

    def _parse_parts(self, *, quoted: bool) -> Expression:
        """Parse a template up to its end, or up to `else`, `endif` or `endfor`.

        A template that is a single `${..}` keeps the type of its value.
        """
        parts: list[Expression] = []
        literal = ""
        while True:
            self._kind = self._lexeme = ""
            char = self._text[self._offset : self._offset + 1]
            marker = self._text[self._offset : self._offset + 2]
            if char == ('"' if quoted else ""):
                break
            if not char or (quoted and char == "\n"):
                raise self._make_error("unterminated string")
            if marker in {"${", "%{"}:
                self._offset += 2
                if self._text.startswith("~", self._offset):
                    self._offset += 1
                    literal = literal.rstrip()
                self._advance()
                if marker == "%{" and self._lexeme in {"else", "endif", "endfor"}:
                    break
                parts += [make_constant(literal)] * bool(literal)
                literal = ""
                if marker == "%{":
                    parts.append(self._parse_directive(quoted=quoted))
                else:
                    parts.append(self.parse_expression())
                    self._close_interpolation()
            elif marker in {"$$", "%%"} and self._text.startswith("{", self._offset + 2):
                literal += marker[0] + "{"
                self._offset += 3
            elif quoted and char == "\\":
                literal += self._read_escape()
            else:
                literal += char
                self._offset += 1
        if not parts:
            return make_constant(literal)
        parts += [make_constant(literal)] * bool(literal)
        if len(parts) == 1:
            return parts[0]
        return lambda scope: "".join(to_text(part(scope)) for part in parts)

    def _parse_directive(self, *, quoted: bool) -> Expression:
        """Parse `%{if ..}..%{else}..%{endif}` or `%{for ..}..%{endfor}` from its first word."""
        if self._lexeme == "for":
            list_scopes = self._parse_for_clause()
            self._close_interpolation()
            body = self._parse_parts(quoted=quoted)
            self._close_interpolation("endfor")
            return lambda scope: "".join(
                to_text(body(inner_scope)) for inner_scope in list_scopes(scope)
            )
        if self._advance() != "if":
            raise self._make_error("expected 'if' or 'for'")
        condition = self.parse_expression()
        self._close_interpolation()
        if_true = self._parse_parts(quoted=quoted)
        if_false = make_constant("")
        if self._lexeme == "else":
            self._close_interpolation("else")
            if_false = self._parse_parts(quoted=quoted)
        self._close_interpolation("endif")
        return lambda scope: to_text((if_true if to_boolean(condition(scope)) else if_false)(scope))

    def _close_interpolation(self, keyword: str = "") -> None:
        """Read the end of `${..}` or `%{..word}`; after `~}`, skip white space."""
        if keyword and self._advance() != keyword:
            raise self._make_error(f"expected {keyword!r}")
        should_trim = self._accept("~")
        if self._lexeme != "}":
            raise self._make_error(f"expected '}}' instead of {self._lexeme or 'the end'!r}")
        while should_trim and self._text[self._offset : self._offset + 1].isspace():
            self._offset += 1

    def _read_escape(self) -> str:
        """Consume one backslash escape and return its character. Raises BadHcl if invalid."""
        char = self._text[self._offset + 1 : self._offset + 2]
        size = {"u": 4, "U": 8}.get(char, 0)
        code = self._text[self._offset + 2 : self._offset + 2 + size]
        self._offset += 2 + size
        try:
            return chr(int(code, 16)) if size else _ESCAPES[char]
        except (KeyError, ValueError, OverflowError) as error:
            raise self._make_error(f"invalid escape sequence \\{char}{code}") from error


def parse_template(text: str) -> Expression:
    """Parse a whole text as a template, without quotes and escapes. Raises BadHcl."""
    return HclParser(text).parse_template(quoted=False)
