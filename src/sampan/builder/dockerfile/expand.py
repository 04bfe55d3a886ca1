"""Variable expansion in instruction arguments: the shell's words without the shell's commands.

`expand` returns one string, `expand_words` splits unquoted results at blanks (only EXPOSE may
turn one variable into several words). Forms:

    $name ${name} ${name:-w} ${name-w} ${name:+w} ${name+w} ${name:?w} ${name?w}
    ${name#p} ${name##p} ${name%p} ${name%%p} ${name/p/r} ${name//p/r}

Single quotes are literal, double quotes expand; the escape character is the one that the
`# escape=` directive chose. Pure. Test vectors: tests/unit/builder/data.
"""

import re
from collections.abc import Container, Iterable, Mapping

from sampan.errors import InvalidArgument

_SPECIAL_PARAMETERS = frozenset("@*#?-$!0")
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_DIGITS = re.compile(r"[0-9]+")


class ExpansionFailed(InvalidArgument):
    """A word that doesn't expand; the message names it as written."""

    def __init__(self, word: str, reason: str) -> None:
        quoted = word.replace("\\", "\\\\").replace('"', '\\"')
        super().__init__(f'failed to process "{quoted}": {reason}')


class _ExpansionError(Exception):
    pass


def expand(word: str, variables: Mapping[str, str], escape: str = "\\") -> str:
    """Replace the variables in a word, and remove its quotes and escapes.

    Raises ExpansionFailed.
    """
    return _Expansion(word, variables, escape).run()[0]


def expand_words(word: str, variables: Mapping[str, str], escape: str = "\\") -> list[str]:
    """Expand a word like `expand`, and split it at unquoted blanks. Raises ExpansionFailed."""
    return _Expansion(word, variables, escape).run()[1]


def expand_heredoc(text: str, variables: Mapping[str, str], escape: str = "\\") -> str:
    """Expand a here-document: quotes remain, and the escape character is removed everywhere."""
    return _Expansion(text, variables, escape, quotes=False).run()[0]


_IMPLICIT_ARGUMENTS = frozenset({"BUILDKIT_SBOM_SCAN_CONTEXT", "BUILDKIT_SBOM_SCAN_STAGE"})


class WatchedVariables(dict[str, str]):
    """A variable mapping that records undeclared names in `missed`, each with a suggestion.

    A name is recorded even if it has a default (`${NAME:-word}`).
    """

    def __init__(
        self, variables: Mapping[str, str], missed: dict[str, str], declared: Container[str] = ()
    ) -> None:
        super().__init__(variables)
        self._missed = missed
        self._declared = declared

    def __missing__(self, name: str) -> str:
        """Record the name as missed and return ""."""
        self._record_miss(name)
        return ""

    def find(self, name: str) -> str | None:
        """Return a variable's value, or record the name as missing and return None."""
        if name not in self:
            self._record_miss(name)
        return self.get(name)

    def _record_miss(self, name: str) -> None:
        """Record an undeclared variable as missed, with a suggestion of a similar name.

        Special parameters such as `$1` and BuildKit's implicit SBOM arguments are not recorded.
        """
        if not name.isidentifier() or name in self._declared or name in _IMPLICIT_ARGUMENTS:
            return
        if name not in self._missed:
            self._missed[name] = suggest_name(name, self, "$")


class _WordSplitter:
    """Splits expanded text into words; quoted text is never split."""

    def __init__(self) -> None:
        self.words: list[str] = []
        self._current = ""
        self._started = False

    def add_quoted(self, text: str) -> None:
        """Append quoted text to the current word, without splitting at whitespace."""
        self._current += text
        self._started = True

    def add_unquoted(self, text: str) -> None:
        """Append unquoted text, starting a new word at whitespace."""
        for char in text:
            if char.isspace():
                self.finish()
            else:
                self._current += char
                self._started = True

    def finish(self) -> None:
        """End the current word, if one was begun, and add it to `words`."""
        if self._started:
            self.words.append(self._current)
        self._current = ""
        self._started = False


class _Expansion:
    """One word being expanded: a recursive descent over its characters."""

    def __init__(
        self, word: str, variables: Mapping[str, str], escape: str, *, quotes: bool = True
    ) -> None:
        self._quotes = quotes
        self._word = word
        self._position = 0
        self._variables = variables
        self._escape = escape

    def run(self) -> tuple[str, list[str]]:
        """Return the expanded text, and the same split into words. Raises ExpansionFailed."""
        words = _WordSplitter()
        try:
            text = self._expand_until("", words)
        except _ExpansionError as reason:
            raise ExpansionFailed(self._word, str(reason)) from reason
        words.finish()
        return text, words.words

    def _peek(self) -> str:
        return self._word[self._position : self._position + 1]

    def _take_char(self) -> str:
        char = self._peek()
        self._position += 1
        return char

    def _expand_until(
        self, stop: str, words: _WordSplitter | None = None, *, raw_escapes: bool = False
    ) -> str:
        """Expand up to `stop` (consumed) or, without one, to the end, and return the text.

        The text is also fed to `words`. `raw_escapes` keeps escape characters. Raises
        _ExpansionError if `stop` is missing.
        """
        words = words or _WordSplitter()
        text = ""
        while char := self._peek():
            if char == stop:
                self._position += 1
                return text
            if char == "'" and self._quotes:
                part = self._read_single_quoted()
                words.add_quoted(part)
            elif char == '"' and self._quotes:
                part = self._read_double_quoted()
                words.add_quoted(part)
            elif char == "$":
                part = self._read_variable()
                words.add_unquoted(part)
            elif char == self._escape:
                part = self._read_escaped(keep=raw_escapes)
                words.add_quoted(part)
            else:
                part = self._take_char()
                words.add_unquoted(part)
            text += part
        if stop:
            raise _ExpansionError("unexpected end of statement while looking for matching " + stop)
        return text

    def _read_escaped(self, *, keep: bool) -> str:
        """Consume an escape and return the character after it; with `keep`, return both."""
        escape = self._take_char()
        following = self._peek()
        self._position += 1
        return escape + following if keep else following

    def _read_single_quoted(self) -> str:
        """Consume '...' and return its literal content. Raises _ExpansionError if unclosed."""
        end = self._word.find("'", self._position + 1)
        if end < 0:
            raise _ExpansionError(
                "unexpected end of statement while looking for matching single-quote"
            )
        text = self._word[self._position + 1 : end]
        self._position = end + 1
        return text

    def _read_double_quoted(self) -> str:
        """Consume "..." and return its content with variables expanded.

        Only a quote, `$` or the escape character can be escaped. Raises _ExpansionError if
        unclosed.
        """
        self._position += 1
        text = ""
        while char := self._peek():
            if char == '"':
                self._position += 1
                return text
            if char == "$":
                text += self._read_variable()
                continue
            self._position += 1
            if char == self._escape and self._peek() in {'"', "$", self._escape}:
                char = self._take_char()
            text += char
        raise _ExpansionError("unexpected end of statement while looking for matching double-quote")

    def _read_variable(self) -> str:
        """Consume `$name` or `${...}` and return its expanded value; a lone `$` is literal.

        Raises _ExpansionError for a bad substitution.
        """
        self._position += 1
        if self._peek() != "{":
            name = self._read_name()
            return self._look_up(name) if name else "$"
        self._position += 1
        following = self._peek()
        if following in {"}", "{", ":"} or not following:
            raise _ExpansionError("syntax error: bad substitution")
        name = self._read_name()
        return self._substitute(name)

    def _look_up(self, name: str) -> str:
        """Return a variable's value or "", by subscript, so that `__missing__` is called."""
        try:
            return self._variables[name]
        except KeyError:
            return ""

    def _read_name(self) -> str:
        """Consume and return an identifier, a number or a special parameter; "" if none follows."""
        for pattern in (_NAME, _DIGITS):
            match = pattern.match(self._word, self._position)
            if match:
                self._position = match.end()
                return match[0]
        return self._take_char() if self._peek() in _SPECIAL_PARAMETERS and self._peek() else ""

    def _substitute(self, name: str) -> str:
        """Consume the rest of `${name...}` and return the value with its modifier applied."""
        if name and self._peek() == "}":
            self._position += 1
            return self._look_up(name)
        variables = self._variables
        value = (
            variables.find(name) if isinstance(variables, WatchedVariables) else variables.get(name)
        )
        match self._take_char():
            case ":":
                operator = self._take_char()
                if operator not in {"-", "+", "?"}:
                    raise _ExpansionError(f"unsupported modifier ({operator}) in substitution")
                return self._apply_default(operator, name, value or None, "empty")
            case ("-" | "+" | "?") as operator if name:
                return self._apply_default(operator, name, value, "unset")
            case ("#" | "%") as operator if name:
                return self._trim(operator, value or "")
            case "/" if name:
                return self._replace(value or "")
            case "":
                raise _ExpansionError("syntax error: missing '}'")
            case _:
                raise _ExpansionError("missing ':' in substitution")

    def _apply_default(self, operator: str, name: str, value: str | None, condition: str) -> str:
        """Evaluate `${name-word}`, `+word` or `?word`, consuming the word and the brace.

        `?` raises _ExpansionError if `value` is None; `condition` ("unset" or "empty") appears in
        its default message.
        """
        word = self._expand_until("}")
        if operator == "-":
            return word if value is None else value
        if operator == "+":
            return "" if value is None else word
        if value is None:
            raise _ExpansionError(f"{name}: {word or f'is not allowed to be {condition}'}")
        return value

    def _trim(self, operator: str, value: str) -> str:
        """Read a pattern and strip it from the value's start (`#`) or end (`%`).

        The shortest match is removed, or the longest if the operator is doubled.
        """
        longest = self._peek() == operator
        if longest:
            self._position += 1
        pattern = self._compile_pattern(self._expand_until("}", raw_escapes=True), greedy=longest)
        if operator == "#":
            match = re.match(pattern, value, re.DOTALL)
            return value[match.end() :] if match else value
        starts = range(len(value) + 1) if longest else range(len(value), -1, -1)
        for start in starts:
            if re.fullmatch(pattern, value[start:], re.DOTALL):
                return value[:start]
        return value

    def _replace(self, value: str) -> str:
        """Read the rest of `${name/pattern/replacement}` and apply it to the value.

        `//` replaces every match. An empty pattern leaves the value unchanged.
        """
        replace_all = self._peek() == "/"
        if replace_all:
            self._position += 1
        pattern = self._compile_pattern(self._expand_until("/", raw_escapes=True), greedy=True)
        replacement = self._expand_until("}")
        if not pattern:
            return value
        return re.sub(
            pattern, lambda _: replacement, value, count=0 if replace_all else 1, flags=re.DOTALL
        )

    def _compile_pattern(self, text: str, *, greedy: bool) -> str:
        """Translate a shell pattern with `*` and `?` to a regular expression."""
        regex = ""
        position = 0
        while position < len(text):
            char = text[position]
            position += 1
            if char == self._escape and position < len(text):
                regex += re.escape(text[position])
                position += 1
            elif char == "*":
                regex += ".*" if greedy else ".*?"
            elif char == "?":
                regex += "."
            else:
                regex += re.escape(char)
        return regex


_EDIT_DISTANCE_LIMIT = 3  # suggestions must have a smaller edit distance


def find_similar(name: str, candidates: Iterable[str]) -> str:
    """Return the closest candidate within two edits; "" if none is, or if `name` is known."""
    best = ""
    distance = _EDIT_DISTANCE_LIMIT
    for other in candidates:
        if other == name:
            return ""
        if abs(len(other) - len(name)) < distance:
            edits = _count_edits(name, other)
            if edits < distance:
                best = other
                distance = edits
    return best


def suggest_name(name: str, candidates: Iterable[str], prefix: str = "") -> str:
    """Return " (did you mean ...?)" with a similar known name after `prefix`, or ""."""
    similar = find_similar(name, candidates)
    return f" (did you mean {prefix}{similar}?)" if similar else ""


def _count_edits(word: str, other: str) -> int:
    """Return the Levenshtein distance between two words."""
    row = list(range(len(other) + 1))
    for count, letter in enumerate(word, 1):
        diagonal, row[0] = row[0], count
        for index, other_letter in enumerate(other, 1):
            diagonal, row[index] = (
                row[index],
                min(row[index] + 1, row[index - 1] + 1, diagonal + (letter != other_letter)),
            )
    return row[-1]
