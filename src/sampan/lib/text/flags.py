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

REPEATABLE_KINDS = frozenset(
    {"list", "strings", "map", "filter", "network", "mount", "ulimit", "stringArray"}
    | {"config", "secret", "port", "pref", "gpu-request", "external-ca", "ipNetSlice"}
)
_COMMA_SEPARATED_KINDS = frozenset({"strings", "ipNetSlice"})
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
        syntax: str,
        help_text: str = "",
        *,
        default: object = None,
        shown_default: str = "",
        hidden: bool = False,
        check: Callable[[str], object] | None = None,
        alias_of: str = "",
    ) -> None:
        short, _, long = syntax.partition("--")
        self.name, _, kind = long.partition(" ")
        self.short = short[1:2]
        self.kind = kind or "bool"
        self.help_text = help_text
        self.default = default
        self.shown_default = shown_default
        self.hidden = hidden
        self.check = check
        self.alias_of = alias_of

    @property
    def display_name(self) -> str:
        """Return the flag as "-s, --name", or "--name" if it has no short form."""
        return f"-{self.short}, --{self.name}" if self.short else f"--{self.name}"


HELP = Flag("--help", "Print usage", hidden=True)


class Flags:
    """Values by flag name; a flag that wasn't given reads as its kind's empty value."""

    def __init__(self, declared: Sequence[Flag]) -> None:
        self._values: dict[str, object] = {}
        self._defaults = {flag.name: flag.default for flag in declared if flag.default is not None}

    def is_set(self, name: str) -> bool:
        """Return whether the flag was on the command line."""
        return name in self._values

    def value(self, name: str) -> object:
        """Return the flag's value, else its default, else None."""
        values = self._values.get(name)
        return self._defaults.get(name) if values is None else values

    def get_bool(self, name: str) -> bool:
        """Return whether the flag's value or default is true."""
        return bool(self.value(name))

    def get_text(self, name: str) -> str:
        """Return the flag's value or default as a string; "" if it has neither."""
        value = self.value(name)
        return "" if value is None else str(value)

    def get_int(self, name: str) -> int:
        """Return the flag's value or default if it is an integer, or else 0."""
        value = self.value(name)
        return value if isinstance(value, int) else 0

    def get_list(self, name: str) -> list[str]:
        """Return the values of a repeatable flag as strings."""
        value = self.value(name)
        return [str(item) for item in value] if isinstance(value, list) else []

    def get_objects(self, name: str) -> list[object]:
        """Return the values that a repeatable flag's `check` returned."""
        value = self.value(name)
        return list(value) if isinstance(value, list) else []

    def get_map(self, name: str) -> dict[str, str]:
        """Return a flag's key=value items as a dict; the last duplicate key wins."""
        pairs = (item.partition("=") for item in self.get_list(name))
        return {key: value for key, _, value in pairs}

    def get_filters(self) -> dict[str, list[str]]:
        """Return the key=value items of `--filter` as lists of values by lower-case key."""
        result: dict[str, list[str]] = {}
        for item in self.get_list("filter"):
            key, _, value = item.partition("=")
            result.setdefault(key.strip().lower(), []).append(value.strip())
        return result

    def store(self, flag: Flag, raw: str) -> None:
        """Parse `raw` by the flag's `check` or kind, and store the value.

        Raises FlagError. A repeatable flag accumulates its values; otherwise the last wins. An
        alias is stored under the name in `alias_of`.
        """
        parse_value = flag.check or VALUE_PARSERS.get(flag.kind, str)
        try:
            values = [parse_value(part) for part in _split_value(flag, raw)]
        except ValueError as error:
            raise FlagError(
                f'invalid argument "{raw}" for "{flag.display_name}" flag: {error}'
            ) from error
        name = flag.alias_of or flag.name
        if flag.kind in REPEATABLE_KINDS:
            stored = self._values.setdefault(name, [])
            assert isinstance(stored, list)
            stored.extend(values)
        else:
            self._values[name] = values[0]


def _split_value(flag: Flag, raw: str) -> list[str]:
    """Split the value of a comma-separated kind as CSV; other values are one item.

    An empty value has no items for those kinds, and for a filter without a check. Raises
    ValueError.
    """
    if flag.kind in _COMMA_SEPARATED_KINDS:
        from sampan.lib.text.csvfields import split_fields

        return split_fields(raw) if raw else []
    if flag.kind == "filter" and not (raw or flag.check):
        return []
    return [raw]


def _parse_bool(raw: str) -> bool:
    """Parse a boolean as Go's strconv.ParseBool does. Raises ValueError."""
    if raw in _TRUE:
        return True
    if raw in _FALSE:
        return False
    raise ValueError(f'strconv.ParseBool: parsing "{raw}": invalid syntax')


def parse_int(raw: str, *, bits: int = 64, signed: bool = True) -> int:
    """Parse an integer as Go's flags do, except that a leading 0 does not mean octal.

    Raises ValueError with Go's message if the syntax is invalid or the value exceeds `bits`.
    """
    prefix = f'strconv.{"ParseInt" if signed else "ParseUint"}: parsing "{raw}"'
    digits = raw[1:] if signed and raw.startswith(("+", "-")) else raw
    try:
        value = int(raw, 10 if digits.isdecimal() else 0)
    except ValueError:
        value = None
    if value is None or not (digits.isascii() and digits.replace("_", "").isalnum()):
        raise ValueError(f"{prefix}: invalid syntax")
    limit = 1 << (bits - 1 if signed else bits)
    if not -limit <= value < limit:
        raise ValueError(f"{prefix}: value out of range")
    return value


def _parse_float(raw: str) -> float:
    """Parse a finite decimal number, with an optional exponent. Raises ValueError."""
    if raw.isascii() and raw.strip("0123456789.eE+-") == "":
        try:
            if abs(value := float(raw)) < float("inf"):
                return value
        except ValueError:
            pass
    raise ValueError(f'strconv.ParseFloat: parsing "{raw}": invalid syntax')


def _parse_bytes(raw: str) -> int:
    """Parse a size such as "512m" in binary units to bytes. Raises ValueError."""
    from sampan.lib.units import parse_size_bytes

    if raw != raw.strip() and not raw.removesuffix(" ").isdecimal():
        raise ValueError(f"invalid size: '{raw}'")
    return parse_size_bytes(raw)


def _parse_swap(raw: str) -> int:
    """Parse a swap limit to bytes; "-1" (unlimited) gives -1."""
    return -1 if raw == "-1" else _parse_bytes(raw)


def _parse_duration(raw: str) -> int:
    """Parse a Go duration such as "1m30s" to nanoseconds."""
    from sampan.lib.go.goduration import parse_duration_ns

    return parse_duration_ns(raw)


def _parse_decimal(raw: str) -> int:
    """Parse a number of CPUs ("1.5", "1/2") into billionths.

    Raises ValueError if it is malformed, is not a whole number of billionths, or exceeds int64.
    """
    integer_part, _, fraction = raw.partition(".")
    denominator: int
    if raw.isascii() and (integer_part + fraction).isdecimal():
        numerator = int(integer_part + fraction)
        denominator = 10 ** len(fraction)
    else:
        numerator, denominator = _parse_ratio(raw)
    nanos, remainder = divmod(numerator * 10**9, denominator)
    if remainder:
        raise ValueError("value is too precise")
    if nanos >= 1 << 63:
        raise ValueError("value is too large")
    return nanos


def _parse_ratio(raw: str) -> tuple[int, int]:
    """Parse "1/2", "+1.5" or "5e-1" into a reduced (numerator, denominator). Raises ValueError."""
    from fractions import Fraction

    numerator, slash, denominator = raw.partition("/")
    try:
        if slash:
            ratio = Fraction(parse_int(numerator), parse_int(denominator, signed=False))
        else:
            ratio = Fraction(str(_parse_float(raw)))
    except (ValueError, ZeroDivisionError) as error:
        raise ValueError(f"failed to parse {raw} as a rational number") from error
    return ratio.as_integer_ratio()


def parse_filter(raw: str) -> str:
    """Return a filter unchanged; raise ValueError unless it has the form `name=value`."""
    if "=" not in raw:
        raise ValueError("bad format of filter (expected name=value)")
    return raw


VALUE_PARSERS: dict[str, Callable[[str], object]] = {
    "bool": _parse_bool,
    "int": parse_int,
    "uint": lambda raw: parse_int(raw, signed=False),
    "uint16": lambda raw: parse_int(raw, bits=16, signed=False),
    "uint32": lambda raw: parse_int(raw, bits=32, signed=False),
    "float": _parse_float,
    "bytes": _parse_bytes,
    "swap": _parse_swap,
    "duration": _parse_duration,
    "decimal": _parse_decimal,
    "filter": parse_filter,
}


def _store_long(
    flags: Flags, flags_by_name: dict[str, Flag], arg: str, remaining: Iterator[str]
) -> None:
    """Store a `--name[=value]` flag, consuming the next argument if it needs a value.

    A bool flag without a value is true. Raises FlagError for an unknown flag, or a missing or
    invalid value.
    """
    name, equals, attached = arg[2:].partition("=")
    if not name or name.startswith("-"):
        raise FlagError(f"bad flag syntax: {arg}")
    if (flag := flags_by_name.get(name)) is None:
        raise FlagError(f"unknown flag: --{name}")
    value = attached if equals else "true" if flag.kind == "bool" else next(remaining, None)
    if value is None:
        raise FlagError(f"flag needs an argument: --{name}")
    flags.store(flag, value)


def _store_short(
    flags: Flags, flags_by_name: dict[str, Flag], arg: str, remaining: Iterator[str]
) -> None:
    """Store a cluster of short flags such as `-it`.

    Raises FlagError. The first flag that takes a value gets the rest of the cluster (after an
    optional "="), or else the next argument.
    """
    for end, letter in enumerate(arg[1:], 2):
        if (flag := flags_by_name.get(letter)) is None:
            raise FlagError(f"unknown shorthand flag: '{letter}' in {arg}")
        attached = arg[end:]
        if flag.kind == "bool" and not attached.startswith("="):
            flags.store(flag, "true")
            continue
        value = attached.removeprefix("=") if attached else next(remaining, None)
        if value is None:
            raise FlagError(f"flag needs an argument: '{letter}' in {arg}")
        flags.store(flag, value)
        return


def parse(
    declared: Sequence[Flag], args: Sequence[str], *, interspersed: bool = True
) -> tuple[Flags, list[str]]:
    """Parse a command's arguments into flags and positional arguments.

    Raises FlagError. `--help` and `-h` are predefined, unless `declared` uses these names. Without
    `interspersed`, the first positional argument ends the flags.
    """
    long = {"help": HELP} | {flag.name: flag for flag in declared}
    short = {"h": HELP} | {flag.short: flag for flag in declared if flag.short}
    flags = Flags(declared)
    positional = []
    remaining = iter(args)
    for arg in remaining:
        if arg == "--":
            break
        if arg.startswith("--"):
            _store_long(flags, long, arg, remaining)
        elif arg.startswith("-") and len(arg) > 1:
            _store_short(flags, short, arg, remaining)
        else:
            positional.append(arg)
            if not interspersed:
                break
    return flags, [*positional, *remaining]
