"""HCL as bake files use it: attributes, blocks, and expressions that become Python functions.

    variable "TAG" { default = "latest" }
    target "web" { tags = ["shop/web:${TAG}"] }

An expression is compiled to a function of its scope, in which names are looked up on evaluation.
The parser ignores line ends: in a valid file, no attribute begins like the rest of an expression.
"""

import re

from sampan.cli.bake.expressions import (
    LEVELS,
    Expression,
    Scope,
    bind,
    combine,
    make_constant,
    make_lookup,
    make_splat,
    spread,
)
from sampan.cli.bake.tokens import HclTokenizer
from sampan.cli.bake.values import to_boolean, to_number, to_text
from sampan.cli.hints import Callable

_ESCAPES = {"n": "\n", "t": "\t", "r": "\r", '"': '"', "\\": "\\"}
_WORDS = {"true": True, "false": False, "null": None}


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
        root = HclBlock()
        self._next()
        self._parse_body(root)
        if self._kind:
            raise self._complain(f"unexpected {self._word!r}")
        return root

    def _parse_body(self, block: HclBlock) -> None:
        while self._kind == "name":
            name = self._next()
            if self._take("="):
                block.attributes[name] = self.parse_expression()
                continue
            label = ""
            while self._kind in {"quote", "name"}:
                label = self._parse_plain() if self._kind == "quote" else self._next()
            self._expect("{")
            inner = HclBlock(name, label)
            self._parse_body(inner)
            self._expect("}")
            block.blocks.append(inner)

    def _parse_plain(self) -> str:
        """Read a quoted string literally, without escapes or interpolation."""
        start = self._at
        self._at = self._text.find('"', start) + 1
        if not self._at:
            raise self._complain("unterminated string")
        text = self._text[start : self._at - 1]
        self._next()
        return text

    # Expressions

    def parse_expression(self) -> Expression:
        condition = self._parse_binary(0)
        if not self._take("?"):
            return condition
        yes = self.parse_expression()
        self._expect(":")
        no = self.parse_expression()
        return lambda scope: yes(scope) if to_boolean(condition(scope)) else no(scope)

    def _parse_binary(self, level: int) -> Expression:
        """Parse binary operators of precedence `level` and tighter."""
        if level == len(LEVELS):
            return self._parse_unary()
        left = self._parse_binary(level + 1)
        while self._kind == "sign" and self._word in LEVELS[level]:
            act = LEVELS[level][self._next()]
            left = combine(act, left, self._parse_binary(level + 1))
        return left

    def _parse_unary(self) -> Expression:
        if self._take("!"):
            inner = self._parse_unary()
            return lambda scope: not to_boolean(inner(scope))
        if self._take("-"):
            return combine(LEVELS[4]["-"], make_constant(0), self._parse_unary())
        return self._parse_members(self._parse_term())

    def _parse_members(self, operand: Expression) -> Expression:
        """Parse the `.name`, `[key]` and splat accesses that follow the expression `operand`."""
        while True:
            if self._take("."):
                if self._take("*"):
                    return self._parse_splat(operand)
                operand = make_lookup(operand, make_constant(self._next()))
            elif self._take("["):
                is_splat = self._take("*")
                key = make_constant(None) if is_splat else self.parse_expression()
                self._expect("]")
                if is_splat:
                    return self._parse_splat(operand)
                operand = make_lookup(operand, key)
            else:
                return operand

    def _parse_splat(self, operand: Expression) -> Expression:
        """Parse the accesses after `.*` or `[*]`, to apply to each item of `operand`."""
        return make_splat(operand, self._parse_members(lambda scope: scope.find("*")))

    def _parse_term(self) -> Expression:
        kind = self._kind
        if kind == "quote":
            return self._parse_string()
        if kind == "heredoc":
            return self._parse_heredoc()
        if kind == "number":
            text = self._next()
            return make_constant(to_number(text))
        if kind == "name":
            return self._parse_name()
        if self._take("("):
            term = self.parse_expression()
            self._expect(")")
            return term
        if self._take("["):
            return self._parse_list()
        if self._take("{"):
            return self._parse_object()
        raise self._complain(f"unexpected {self._word or 'end'!r}")

    def _parse_name(self) -> Expression:
        """Parse a keyword constant, a variable or a function call."""
        name = self._next()
        if name in _WORDS:
            return make_constant(_WORDS[name])
        if not self._take("("):
            return lambda scope: scope.find(name)
        arguments = []
        while not self._take(")"):
            arguments.append(self.parse_expression())
            if self._take("..."):
                arguments.append(spread(arguments.pop()))
            if not self._take(","):
                self._expect(")")
                break
        return lambda scope: scope.call(name, arguments)

    def _parse_list(self) -> Expression:
        if self._kind == "name" and self._word == "for":
            return self._parse_for("]")
        items = []
        while not self._take("]"):
            items.append(self.parse_expression())
            if not self._take(","):
                self._expect("]")
                break
        return lambda scope: [item(scope) for item in items]

    def _parse_object(self) -> Expression:
        if self._kind == "name" and self._word == "for":
            return self._parse_for("}")
        items = []
        while not self._take("}"):
            key = make_constant(self._next()) if self._kind == "name" else self._parse_term()
            if not self._take(":"):
                self._expect("=")
            items.append((key, self.parse_expression()))
            self._take(",")
        return lambda scope: {to_text(key(scope)): value(scope) for key, value in items}

    def _parse_for(self, end: str) -> Expression:
        """Parse `for [KEY,] VALUE in LIST : [KEY =>] VALUE[...] [if CONDITION]` up to `end`."""
        list_scopes = self._parse_rounds()
        self._expect(":")
        first = self.parse_expression()
        second = self.parse_expression() if self._take("=>") else None
        is_grouped = self._take("...")
        condition = make_constant(value=True)
        if self._kind == "name" and self._word == "if":
            self._next()
            condition = self.parse_expression()
        self._expect(end)

        def make(scope: Scope) -> object:
            chosen = [
                inner_scope
                for inner_scope in list_scopes(scope)
                if to_boolean(condition(inner_scope))
            ]
            if second is None:
                return [first(element) for element in chosen]
            pairs = [(to_text(first(element)), second(element)) for element in chosen]
            if not is_grouped:
                return dict(pairs)
            return {key: [value for name, value in pairs if name == key] for key, _ in pairs}

        return make

    def _parse_rounds(self) -> Callable[[Scope], list[Scope]]:
        """Parse `for [KEY,] VALUE in LIST` into a function that returns each iteration's scope."""
        self._next()
        names = [self._next()]
        if self._take(","):
            names.append(self._next())
        if self._next() != "in":
            raise self._complain("expected 'in'")
        source = self.parse_expression()
        return lambda scope: [
            scope.extend(inner_scope) for inner_scope in bind(names, source(scope))
        ]

    # Strings

    def _parse_string(self) -> Expression:
        """Parse a quoted string; the current token is its opening quote."""
        template = self.parse_template()
        self._next()
        return template

    def _parse_heredoc(self) -> Expression:
        match = re.compile(rf"^[ \t]*{self._mark}\s*$", re.MULTILINE).search(self._text, self._at)
        if match is None:
            raise self._complain(f"unterminated heredoc {self._word.strip()}")
        text = self._text[self._at : match.start()]
        if self._word.startswith("<<-"):
            import textwrap

            text = textwrap.dedent(text)
        self._at = match.end()
        self._next()
        return parse_template(text)

    def parse_template(self, *, quoted: bool = True) -> Expression:
        """Parse text with `${..}` and `%{..}` up to its closing quote, or to the end."""
        template = self._parse_parts(quoted=quoted)
        if self._kind:
            raise self._complain(f"unexpected {self._word!r}")
        self._at += quoted
        return template

    def _parse_parts(self, *, quoted: bool) -> Expression:
        """Parse a template up to its end, or up to `else`, `endif` or `endfor`.

        A template that is a single `${..}` keeps the type of its value.
        """
        parts: list[Expression] = []
        plain = ""
        while True:
            self._kind = self._word = ""
            sign = self._text[self._at : self._at + 1]
            mark = self._text[self._at : self._at + 2]
            if sign == ('"' if quoted else ""):
                break
            if not sign or (quoted and sign == "\n"):
                raise self._complain("unterminated string")
            if mark in {"${", "%{"}:
                self._at += 2
                if self._text.startswith("~", self._at):
                    self._at += 1
                    plain = plain.rstrip()
                self._next()
                if mark == "%{" and self._word in {"else", "endif", "endfor"}:
                    break
                parts += [make_constant(plain)] * bool(plain)
                plain = ""
                if mark == "%{":
                    parts.append(self._parse_directive(quoted=quoted))
                else:
                    parts.append(self.parse_expression())
                    self._close()
            elif mark in {"$$", "%%"} and self._text.startswith("{", self._at + 2):
                plain += mark[0] + "{"
                self._at += 3
            elif quoted and sign == "\\":
                plain += self._read_escape()
            else:
                plain += sign
                self._at += 1
        if not parts:
            return make_constant(plain)
        parts += [make_constant(plain)] * bool(plain)
        if len(parts) == 1:
            return parts[0]
        return lambda scope: "".join(to_text(part(scope)) for part in parts)

    def _parse_directive(self, *, quoted: bool) -> Expression:
        """Parse `%{if ..}..%{else}..%{endif}` or `%{for ..}..%{endfor}` from its first word."""
        if self._word == "for":
            list_scopes = self._parse_rounds()
            self._close()
            body = self._parse_parts(quoted=quoted)
            self._close("endfor")
            return lambda scope: "".join(
                to_text(body(inner_scope)) for inner_scope in list_scopes(scope)
            )
        if self._next() != "if":
            raise self._complain("expected 'if' or 'for'")
        condition = self.parse_expression()
        self._close()
        yes = self._parse_parts(quoted=quoted)
        no = make_constant("")
        if self._word == "else":
            self._close("else")
            no = self._parse_parts(quoted=quoted)
        self._close("endif")
        return lambda scope: to_text((yes if to_boolean(condition(scope)) else no)(scope))

    def _close(self, word: str = "") -> None:
        """Read the end of `${..}` or `%{..word}`; after `~}`, skip white space."""
        if word and self._next() != word:
            raise self._complain(f"expected {word!r}")
        trims = self._take("~")
        if self._word != "}":
            raise self._complain(f"expected '}}' instead of {self._word or 'the end'!r}")
        while trims and self._text[self._at : self._at + 1].isspace():
            self._at += 1

    def _read_escape(self) -> str:
        sign = self._text[self._at + 1 : self._at + 2]
        size = {"u": 4, "U": 8}.get(sign, 0)
        code = self._text[self._at + 2 : self._at + 2 + size]
        self._at += 2 + size
        try:
            return chr(int(code, 16)) if size else _ESCAPES[sign]
        except (KeyError, ValueError, OverflowError) as error:
            raise self._complain(f"invalid escape sequence \\{sign}{code}") from error


def parse_template(text: str) -> Expression:
    """Parse a whole text as a template, without quotes and escapes. Raises BadHcl."""
    return HclParser(text).parse_template(quoted=False)
