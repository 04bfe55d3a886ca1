"""The tokenizer of HCL."""

import re

from sampan.cli.bake.values import BadHcl

_TOKEN = re.compile(
    r"""(?P<space>(?:\s|\#[^\n]*|//[^\n]*|/\*.*?\*/)+)
      | (?P<heredoc><<-?(?P<mark>[\w-]+)[^\n]*\n)
      | (?P<name>[A-Za-z_][\w-]*)
      | (?P<number>\d+(?:\.\d+)?(?:[eE][-+]?\d+)?)
      | (?P<quote>")
      | (?P<sign>=>|==|!=|<=|>=|&&|\|\||\.\.\.|[-+*/%<>!?:=.,(){}\[\]~])""",
    re.VERBOSE | re.DOTALL,
)


class HclTokenizer:
    """An HCL tokenizer. `_kind` and `_lexeme` are the current token, which ends at `_offset`."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._offset = 0
        self._kind = self._lexeme = ""
        self._heredoc_marker = ""

    def _advance(self) -> str:
        """Advance by one token, and return the one that was current.

        Skips white space and comments. At the end, kind and lexeme are "". Raises BadHcl for an
        unexpected character.
        """
        previous = self._lexeme
        while True:
            match = _TOKEN.match(self._text, self._offset)
            if match is None:
                if self._offset < len(self._text):
                    raise self._make_error(f"unexpected {self._text[self._offset]!r}")
                self._kind = self._lexeme = ""
                return previous
            self._offset = match.end()
            if match["space"] is None:
                self._kind = str(match.lastgroup)
                self._lexeme = match[0]
                if match["mark"]:
                    self._kind = "heredoc"
                    self._heredoc_marker = match["mark"]
                return previous

    def _make_error(self, message: str) -> BadHcl:
        """Build, but don't raise, an error with the current line number."""
        return BadHcl(f"line {self._text.count(chr(10), 0, self._offset) + 1}: {message}")

    def _accept(self, symbol: str) -> bool:
        """Skip the current token if it is `symbol`, and return whether it was."""
        if self._kind != "sign" or self._lexeme != symbol:
            return False
        self._advance()
        return True

    def _expect(self, symbol: str) -> None:
        """Skip the current token if it is `symbol`; otherwise raise BadHcl."""
        if not self._accept(symbol):
            raise self._make_error(f"expected {symbol!r} instead of {self._lexeme or 'the end'!r}")
