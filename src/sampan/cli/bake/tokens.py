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
    """An HCL tokenizer. `_kind` and `_token` are the current token, which ends at `_offset`."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._at = 0
        self._kind = self._word = ""
        self._mark = ""

    def _next(self) -> str:
        """Advance by one token, and return the one that was current."""
        passed = self._word
        while True:
            match = _TOKEN.match(self._text, self._at)
            if match is None:
                if self._at < len(self._text):
                    raise self._complain(f"unexpected {self._text[self._at]!r}")
                self._kind = self._word = ""
                return passed
            self._at = match.end()
            if match["space"] is None:
                self._kind, self._word = str(match.lastgroup), match[0]
                if match["mark"]:
                    self._kind, self._mark = "heredoc", match["mark"]
                return passed

    def _complain(self, what: str) -> BadHcl:
        """Build, but don't raise, an error with the current line number."""
        return BadHcl(f"line {self._text.count(chr(10), 0, self._at) + 1}: {what}")

    def _take(self, sign: str) -> bool:
        """Skip the current token if it is `sign`, and return whether it was."""
        if self._kind != "sign" or self._word != sign:
            return False
        self._next()
        return True

    def _expect(self, sign: str) -> None:
        if not self._take(sign):
            raise self._complain(f"expected {sign!r} instead of {self._word or 'the end'!r}")
