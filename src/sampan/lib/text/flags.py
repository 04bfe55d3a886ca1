"""Command-line flag parsing, shared by all subcommands.

A subcommand declares a tuple of `Flag`; `parse` turns its arguments into `Flags`. The syntax is
that of the Docker CLI: `--name value`, `--name=value`, combined short flags (`-it`), a value
attached to a short flag (`-p80:80`), and `--` to end flags. Subcommands that run a program stop at
the first non-flag argument. A flag's kind determines how its value is parsed, unless the flag has a
`check` function, whose ValueError becomes the error message.

Kinds: bool, string, int, uint, uint16, float, bytes, duration, decimal; list (repeatable, kept
as given), strings (repeatable, split at commas), map (repeatable key=value), filter. Any other kind
is the name that help shows for a `check`'s own format (port, secret, gpu-request, ...); those in
`REPEATABLE_KINDS` accumulate their values.
"""

from __future__ import annotations

from sampan.errors import InvalidArgument

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

REPEATABLE = frozenset(
    {"list", "strings", "map", "filter", "network", "mount", "ulimit", "stringArray"}
    | {"config", "secret", "port", "pref", "gpu-request", "external-ca", "ipNetSlice"}
)
_SPLIT = frozenset({"strings", "ipNetSlice"})
_TRUE = frozenset({"1", "t", "T", "true", "TRUE", "True"})
_FALSE = frozenset({"0", "f", "F", "false", "FALSE", "False"})


class FlagError(InvalidArgument):
    """Invalid flag syntax or value; the CLI exits with status 125."""


class Flag:
    """One flag. `syntax` is as in help: "-n, --name KIND"; a flag without a kind is a bool.

    `shown_default` is the default displayed in help. `alias_of` makes this flag an alias: its
    values are stored under the named flag, in command-line order.
    """

    def __init__(
        self,
        head: str,
        text: str = "",
        *,
        default: object = None,
        shown: str = "",
        hidden: bool = False,
        check: Callable[[str], object] | None = None,
        stands_for: str = "",
    ) -> None:
        short, _, long = head.partition("--")
        self.name, _, kind = long.partition(" ")
        self.short = short[1:2]
        self.kind = kind or "bool"
        self.text = text
        self.default = default
        self.shown = shown
        self.hidden = hidden
        self.check = check
        self.stands_for = stands_for

    @property
    def spelling(self) -> str:
        """Return the flag as "-s, --name", or "--name" if it has no short form."""
        return f"-{self.short}, --{self.name}" if self.short else f"--{self.name}"


HELP = Flag("--help", "Print usage", hidden=True)


class Flags:
    """Values by flag name; a flag that wasn't given reads as its kind's empty value."""

    def __init__(self, declared: Sequence[Flag]) -> None:
        self._values: dict[str, object] = {}
        self._defaults = {flag.name: flag.default for flag in declared if flag.default is not None}

    def given(self, name: str) -> bool:
        """Return whether the flag was on the command line."""
        return name in self._values

    def value(self, name: str) -> object:
        """Return the flag's value, else its default, else None."""
        values = self._values.get(name)
        return self._defaults.get(name) if values is None else values

    def on(self, name: str) -> bool:
        """Return whether the flag's value or default is true."""
        return bool(self.value(name))

    def text(self, name: str) -> str:
        value = self.value(name)
        return "" if value is None else str(value)

    def number(self, name: str) -> int:
        value = self.value(name)
        return value if isinstance(value, int) else 0

    def items(self, name: str) -> list[str]:
        """Return the values of a repeatable flag as strings."""
        value = self.value(name)
        return [str(item) for item in value] if isinstance(value, list) else []

    def objects(self, name: str) -> list[object]:
        """Return the values that a repeatable flag's `check` returned."""
        value = self.value(name)
        return list(value) if isinstance(value, list) else []

    def mapping(self, name: str) -> dict[str, str]:
        """Return a flag's key=value items as a dict; the last duplicate key wins."""
        pairs = (item.partition("=") for item in self.items(name))
        return {key: value for key, _, value in pairs}

    def filters(self) -> dict[str, list[str]]:
        """Return the key=value items of `--filter` as lists of values by lower-case key."""
        result: dict[str, list[str]] = {}
        for item in self.items("filter"):
            key, _, value = item.partition("=")
            result.setdefault(key.strip().lower(), []).append(value.strip())
        return result

    def store(self, flag: Flag, raw: str) -> None:
        """Parse `raw` by the flag's kind, and store or append the value. Raises FlagError."""
        read = flag.check or READERS.get(flag.kind, str)
        try:
            values = [read(part) for part in _split_value(flag, raw)]
        except ValueError as error:
            raise FlagError(
                f'invalid argument "{raw}" for "{flag.spelling}" flag: {error}'
            ) from error
        name = flag.stands_for or flag.name
        if flag.kind in REPEATABLE:
            held = self._values.setdefault(name, [])
            assert isinstance(held, list)
            held.extend(values)
        else:
            self._values[name] = values[0]


def _split_value(flag: Flag, raw: str) -> list[str]:
    """Split a flag's value into items. An empty filter has no items, unless it has a check."""
    if flag.kind in _SPLIT:
        from sampan.lib.text.csvfields import split_fields

        return split_fields(raw) if raw else []
    if flag.kind == "filter" and not (raw or flag.check):
        return []
    return [raw]


def _read_bool(raw: str) -> bool:
    if raw in _TRUE:
        return True
    if raw in _FALSE:
        return False
    raise ValueError(f'strconv.ParseBool: parsing "{raw}": invalid syntax')


def parse_int(raw: str, *, bits: int = 64, signed: bool = True) -> int:
    """Parse an integer as Go's flags do, except that a leading 0 does not mean octal."""
    failure = f'strconv.{"ParseInt" if signed else "ParseUint"}: parsing "{raw}"'
    digits = raw[1:] if signed and raw.startswith(("+", "-")) else raw
    try:
        value = int(raw, 10 if digits.isdecimal() else 0)
    except ValueError:
        value = None
    if value is None or not (digits.isascii() and digits.replace("_", "").isalnum()):
        raise ValueError(f"{failure}: invalid syntax")
    limit = 1 << (bits - 1 if signed else bits)
    if not -limit <= value < limit:
        raise ValueError(f"{failure}: value out of range")
    return value


def _read_float(raw: str) -> float:
    """Parse a finite number."""
    if raw.isascii() and raw.strip("0123456789.eE+-") == "":
        try:
            if abs(value := float(raw)) < float("inf"):
                return value
        except ValueError:
            pass
    raise ValueError(f'strconv.ParseFloat: parsing "{raw}": invalid syntax')


def _read_bytes(raw: str) -> int:
    """Parse a size such as "512m" to a number of bytes."""
    from sampan.lib.units import parse_size_bytes

    if raw != raw.strip() and not raw.removesuffix(" ").isdecimal():
        raise ValueError(f"invalid size: '{raw}'")
    return parse_size_bytes(raw)


def _read_swap(raw: str) -> int:
    """Parse a swap limit to bytes; "-1" (unlimited) gives -1."""
    return -1 if raw == "-1" else _read_bytes(raw)


def _read_duration(raw: str) -> int:
    """Parse a Go duration such as "1m30s" to nanoseconds."""
    from sampan.lib.go.goduration import parse_duration_ns

    return parse_duration_ns(raw)


def _read_decimal(raw: str) -> int:
    """Parse a number of CPUs ("1.5", "1/2") into billionths."""
    whole, _, fraction = raw.partition(".")
    denominator: int
    if raw.isascii() and (whole + fraction).isdecimal():
        numerator = int(whole + fraction)
        denominator = 10 ** len(fraction)
    else:
        numerator, denominator = _read_ratio(raw)
    nanos, remainder = divmod(numerator * 10**9, denominator)
    if remainder:
        raise ValueError("value is too precise")
    if nanos >= 1 << 63:
        raise ValueError("value is too large")
    return nanos


def _read_ratio(raw: str) -> tuple[int, int]:
    """Parse the rarer forms of a rational number: "1/2", "+1.5" or "5e-1"."""
    from fractions import Fraction

    numerator, slash, denominator = raw.partition("/")
    try:
        if slash:
            ratio = Fraction(parse_int(numerator), parse_int(denominator, signed=False))
        else:
            ratio = Fraction(str(_read_float(raw)))
    except (ValueError, ZeroDivisionError) as error:
        raise ValueError(f"failed to parse {raw} as a rational number") from error
    return ratio.as_integer_ratio()


def parse_filter(raw: str) -> str:
    """Return a filter unchanged; raise ValueError unless it has the form `name=value`."""
    if "=" not in raw:
        raise ValueError("bad format of filter (expected name=value)")
    return raw


READERS: dict[str, Callable[[str], object]] = {
    "bool": _read_bool,
    "int": parse_int,
    "uint": lambda raw: parse_int(raw, signed=False),
    "uint16": lambda raw: parse_int(raw, bits=16, signed=False),
    "uint32": lambda raw: parse_int(raw, bits=32, signed=False),
    "float": _read_float,
    "bytes": _read_bytes,
    "swap": _read_swap,
    "duration": _read_duration,
    "decimal": _read_decimal,
    "filter": parse_filter,
}


def _store_long(flags: Flags, known: dict[str, Flag], word: str, rest: Iterator[str]) -> None:
    """Store a `--name[=value]` flag, consuming the next argument if it needs a value."""
    name, equals, glued = word[2:].partition("=")
    if not name or name.startswith("-"):
        raise FlagError(f"bad flag syntax: {word}")
    if (flag := known.get(name)) is None:
        raise FlagError(f"unknown flag: --{name}")
    value = glued if equals else "true" if flag.kind == "bool" else next(rest, None)
    if value is None:
        raise FlagError(f"flag needs an argument: --{name}")
    flags.store(flag, value)


def _store_short(flags: Flags, known: dict[str, Flag], word: str, rest: Iterator[str]) -> None:
    """Store a cluster of short flags such as `-it`; the last may consume the next argument."""
    for end, letter in enumerate(word[1:], 2):
        if (flag := known.get(letter)) is None:
            raise FlagError(f"unknown shorthand flag: '{letter}' in {word}")
        glued = word[end:]
        if flag.kind == "bool" and not glued.startswith("="):
            flags.store(flag, "true")
            continue
        value = glued.removeprefix("=") if glued else next(rest, None)
        if value is None:
            raise FlagError(f"flag needs an argument: '{letter}' in {word}")
        flags.store(flag, value)
        return


def parse(
    declared: Sequence[Flag], words: Sequence[str], *, interspersed: bool = True
) -> tuple[Flags, list[str]]:
    """Parse a command's arguments into flags and positional arguments. Raises FlagError."""
    long = {"help": HELP} | {flag.name: flag for flag in declared}
    short = {"h": HELP} | {flag.short: flag for flag in declared if flag.short}
    flags = Flags(declared)
    arguments = []
    rest = iter(words)
    for word in rest:
        if word == "--":
            break
        if word.startswith("--"):
            _store_long(flags, long, word, rest)
        elif word.startswith("-") and len(word) > 1:
            _store_short(flags, short, word, rest)
        else:
            arguments.append(word)
            if not interspersed:
                break
    return flags, [*arguments, *rest]
