"""Sampan's labels, which carry settings through Docker's API: keys, object types and values.

To add a label, add a constant, a row in `KNOWN`, and help in `cli/commands/help/label_texts.py`.
Read labels with `read_labels`, or for a container with `Container.control_labels`, which excludes
image labels. Both normalize keys and values. An invalid value is left unchanged, and `check_labels`
reports it.
"""

from collections.abc import Callable, Iterable, Mapping

from sampan.errors import InvalidArgument
from sampan.lib.domain_names import (
    DOMAIN_FORM,
    LOGIN_FORM,
    NAMES_FORM,
    PROTOCOLS,
    tidy_domains,
    tidy_login,
    tidy_names,
)
from sampan.lib.go.goduration import UNITS_NS, format_duration, parse_duration_ns
from sampan.lib.records import LightRecord
from sampan.lib.text.latepattern import compile_late

COMPOSE = "com.docker.compose."
TASK_LABEL = "com.docker.swarm.task.id"

PREFIX = "org.sampan."
HEALTH_ON_FAILURE = "org.sampan.health-on-failure"
HEALTH_REACTIONS = ("none", "kill", "restart", "stop")
UPDATE = "org.sampan.update"
UPDATE_SETTING = "org.sampan.update."  # and a key of `x-sampan.update`
UPDATE_WINDOW = "org.sampan.update-window"
COOLDOWN = "org.sampan.cooldown"
ALERTS = "org.sampan.alerts"
SOCKET = "org.sampan.socket"
SOCKET_LEVELS = ("discover", "watch", "restart")  # each includes those before it
MISPLACED = "org.sampan.misplaced"  # set by Compose: where an access control label was misplaced
DOMAIN = "org.sampan.domain"
DOMAIN_CHECK = "org.sampan.domain.check"
DOMAIN_KEEPALIVE = "org.sampan.domain.keepalive"
DOMAIN_PROTOCOL = "org.sampan.domain.protocol"
DOMAIN_REDIRECT = "org.sampan.domain.redirect"
DOMAIN_LOGIN = "org.sampan.domain.login"
TRASH = "org.sampan.trash"
BACKUP = "org.sampan.backup"
BACKUP_DUMP = "org.sampan.backup.dump"
BACKUP_EXCLUDE = "org.sampan.backup.exclude"
BACKUP_TEST = "org.sampan.backup.test"
BACKUP_TRIAL = "org.sampan.backup.trial"  # marks the objects that a restore test created

CONTAINER = "container"
VOLUME = "volume"
NETWORK = "network"
SERVICE = "service"
TASK = "service's container"
SWITCH = ("true", "false")
WINDOW = compile_late(r"([01]?\d|2[0-3]):([0-5]\d)-([01]?\d|2[0-3]|24(?=:00)):([0-5]\d)")

# For each access control label: its letters for fuzzy matching, and keywords that suggest it.
_GUARDS = {
    SOCKET: ("sampansocket", ("sock",)),
    DOMAIN_LOGIN: ("sampandomainlogin", ("login", "auth", "passw")),
}
_VALUE_IN_KEY = compile_late(r"(?s)(\w[._-][\w.-]*\w)[:=\s].*")
_OUR_NAME = compile_late(r"(?i)org[._-]?sampan[\w.-]{1,40}")
_SYNONYMS = {
    **dict.fromkeys(("yes", "on", "1", "enabled"), "true"),
    **dict.fromkeys(("no", "off", "0", "disabled"), "false"),
    "postgresql": "postgres",
    "mongo": "mongodb",
}
_SPANS_NS = {**UNITS_NS, "d": 24 * UNITS_NS["h"], "w": 7 * 24 * UNITS_NS["h"]}
# A lone "M" is left unchanged: it may mean months.
_UNIT = compile_late(
    r"(?i) *(ms|sec(?:ond)?s?|min(?:ute)?s?|h(?:ou)?rs?|days?|weeks?|[shdw]|(?-i:m)) *"
)


def tidy_span(text: str) -> str:
    """Normalize a duration such as "3 days" or "1h 30min" to Go's syntax. Raises ValueError."""
    short = _UNIT.sub(lambda unit: "ms" if unit[1].lower() == "ms" else unit[1][0].lower(), text)
    span_ns = parse_duration_ns(short.replace("-", "?"), _SPANS_NS)
    return text if short == text and not set(text) & set("dw") else format_duration(span_ns)


def _tidy_window(text: str) -> str:
    """Normalize an `HH:MM-HH:MM` window. Raises ValueError if malformed or both ends are equal."""
    tidy = "".join(text.split()).replace("\N{EN DASH}", "-")
    if tidy and (not WINDOW.fullmatch(tidy) or len(set(tidy.split("-"))) == 1):
        raise ValueError(text)
    return tidy


def _check_pattern(text: str) -> str:
    if len(text) < 3 or not text[0] == text[-1] == "/":
        raise ValueError(text)
    return text


def _check_path(text: str) -> str:
    if not (text.startswith("/") and text.isprintable() and " " not in text):
        raise ValueError(text)
    return text


def _tidy_paths(text: str) -> str:
    paths = [path.strip() for path in text.split(",") if path.strip()]
    if not all(path.startswith("/") for path in paths):
        raise ValueError(text)
    return ",".join(paths)


def _check_dump(text: str) -> str:
    """Return a dump command or `sqlite:FILE`. Raises ValueError for a likely typo of a preset."""
    if text.lower().startswith("sqlite:"):
        return f"sqlite:{text[7:].strip()}"
    if text.isalnum() and find_nearest(text, [*KNOWN[BACKUP_DUMP].words, "sqlite"], 0.8):
        raise ValueError(text)
    return text


class KnownLabel(LightRecord, frozen=True):
    """The object types that a label applies to, and its valid values.

    A value is valid if it is in `words` or `tidy` accepts it. `tidy` normalizes a value or raises
    ValueError, and `form` describes what it accepts. With `restricts` (access control) or
    `is_strict`, a mistake is an error instead of a warning.
    """

    places: tuple[str, ...]
    words: tuple[str, ...] = ()
    tidy: Callable[[str], str] | None = None
    form: str = ""
    restricts: bool = False
    is_strict: bool = False


_SPAN = KnownLabel((CONTAINER,), (), tidy_span, "a time such as 30s, 12h or 3d")
# swarm/service_labels.py rejects invalid values of a service's labels.
_NUMBER = KnownLabel((SERVICE,), (), str, "a whole number")
_PORTS = KnownLabel((SERVICE,), (), str, "comma-separated target ports")
_PACE = KnownLabel((SERVICE,), (), tidy_span, _SPAN.form)
KNOWN: Mapping[str, KnownLabel] = {
    HEALTH_ON_FAILURE: KnownLabel((CONTAINER, TASK), HEALTH_REACTIONS),
    UPDATE: KnownLabel((CONTAINER,), ("digest", "minor", "patch"), _check_pattern, "/REGEX/"),
    UPDATE_WINDOW: KnownLabel((CONTAINER,), (), _tidy_window, "a window such as 02:00-05:00"),
    COOLDOWN: _SPAN,
    f"{UPDATE_SETTING}order": KnownLabel((CONTAINER,), ("rolling", "stop-first")),
    f"{UPDATE_SETTING}on-failure": KnownLabel((CONTAINER,), ("stop", "rollback")),
    f"{UPDATE_SETTING}share-volumes": KnownLabel((CONTAINER,), SWITCH),
    f"{UPDATE_SETTING}snapshot": KnownLabel((CONTAINER,), ("auto", *SWITCH)),
    **{UPDATE_SETTING + key: _SPAN for key in ("drain", "timeout", "monitor")},
    ALERTS: KnownLabel((CONTAINER, TASK, SERVICE), SWITCH),
    SOCKET: KnownLabel((CONTAINER, TASK), SOCKET_LEVELS, restricts=True),
    MISPLACED: KnownLabel((CONTAINER,), tidy=str),
    DOMAIN: KnownLabel((CONTAINER,), (), tidy_domains, DOMAIN_FORM, is_strict=True),
    DOMAIN_CHECK: KnownLabel((CONTAINER,), ("false",), _check_path, "a path such as /healthz"),
    DOMAIN_KEEPALIVE: KnownLabel((CONTAINER,), SWITCH),
    DOMAIN_PROTOCOL: KnownLabel((CONTAINER,), PROTOCOLS, is_strict=True),
    DOMAIN_REDIRECT: KnownLabel((CONTAINER,), (), tidy_names, NAMES_FORM, is_strict=True),
    DOMAIN_LOGIN: KnownLabel((CONTAINER,), (), tidy_login, LOGIN_FORM, restricts=True),
    TRASH: KnownLabel((CONTAINER, VOLUME, NETWORK), SWITCH),
    BACKUP: KnownLabel((CONTAINER, VOLUME), SWITCH),
    BACKUP_DUMP: KnownLabel(
        (CONTAINER,),
        ("postgres", "mysql", "mariadb", "mongodb"),
        _check_dump,
        "sqlite:FILE, or a command",
    ),
    BACKUP_EXCLUDE: KnownLabel((CONTAINER,), (), _tidy_paths, "comma-separated absolute paths"),
    BACKUP_TEST: KnownLabel((CONTAINER,), SWITCH),
    BACKUP_TRIAL: KnownLabel((CONTAINER, VOLUME, NETWORK), tidy=str),
    **{f"{PREFIX}scale.{key}": _NUMBER for key in ("min", "max", "requests")},
    f"{PREFIX}scale.cpu": KnownLabel((SERVICE,), (), str, "a percentage such as 70%"),
    f"{PREFIX}scale.calm": _PACE,
    f"{PREFIX}rebalance": _PACE,
    f"{PREFIX}keep-source": _PORTS,
    f"{PREFIX}proxy-protocol.v1": _PORTS,
    f"{PREFIX}proxy-protocol.v2": _PORTS,
    f"{PREFIX}schedule": KnownLabel((SERVICE,), (), str, "a five-field cron expression, or @daily"),
    f"{PREFIX}schedule.timezone": KnownLabel(
        (SERVICE,), (), str, "a time zone such as Europe/Berlin"
    ),
    f"{PREFIX}schedule.overlap": KnownLabel((SERVICE,), ("skip", "wait", "replace")),
    f"{PREFIX}on-update": KnownLabel(("secret", "config"), (), str, "a signal, restart or nothing"),
    f"{PREFIX}send-volumes": KnownLabel(("node",), SWITCH),
    f"{PREFIX}stand-in": KnownLabel(("image", CONTAINER), tidy=str),
}


def fold(word: str) -> str:
    """Return a key or a word in lower case, with hyphens for underscores."""
    return word.strip().lower().replace("_", "-")


def read_labels(labels: Mapping[str, str] | None) -> dict[str, str]:
    """Return a copy with Sampan's keys and values normalized; an exactly spelled key wins."""
    normalised = dict(labels or {})
    for key in [key for key in normalised if "sampan" in key.lower()]:
        if (right := fold(key)) in KNOWN:
            text = normalised.pop(key)
            if right == key or right not in (labels or ()):
                normalised[right] = _tidy_value(KNOWN[right], text) or text
    return normalised


def _tidy_value(known: KnownLabel, text: str) -> str | None:
    """Return the normalized value, or None if it is invalid for the label."""
    for word in (fold(text), _SYNONYMS.get(fold(text))):
        if word in known.words:
            return word
    try:
        return known.tidy(text.strip()) if known.tidy else None
    except ValueError:
        return None


def check_labels(labels: Mapping[str, str] | None, place: str) -> list[str]:
    """Return a warning for each Sampan label that has no effect on an object of `object_type`.

    Raises InvalidArgument instead if that label, or its closest match, restricts access, and if a
    strict label has an invalid value or is on the wrong type of object.
    """
    warnings = []
    for key, text in (labels or {}).items():
        if find_guard(key) == DOMAIN_LOGIN:
            _check_login(key, text, place)
        elif (right := guess_key(key)) is not None and (fault := _explain(key, text, right, place)):
            if right and (
                KNOWN[right].restricts or (KNOWN[right].is_strict and right == fold(key))
            ):
                raise InvalidArgument(f"label {fault}")
            warnings.append(f"label {fault}")
    return warnings


def _check_login(key: str, text: str, place: str) -> None:
    """Raise InvalidArgument for an ineffective login label, never quoting a possible password."""
    if fold(key) != DOMAIN_LOGIN:
        raise InvalidArgument(f"label {_cut_value(key)} protects nothing: write {DOMAIN_LOGIN}=...")
    if place != CONTAINER:
        raise InvalidArgument(f"label {key} has no effect on a {place}: set it on a container")
    if _tidy_value(KNOWN[DOMAIN_LOGIN], text) is None:
        raise InvalidArgument(f"label {key} is invalid: use {LOGIN_FORM}")


def check_label_file(path: str, lines: Iterable[str], labels: Mapping[str, str]) -> None:
    """Raise InvalidArgument for an incomplete access control label that is not in `labels`.

    Docker's grammars drop a name without a value, so the engine can't reject it.
    """
    present = read_labels(labels)
    for number, line in enumerate(map(str.strip, lines), 1):
        if line.startswith("#") or "=" in line:
            continue
        is_login = _tidy_value(KNOWN[DOMAIN_LOGIN], line) is not None
        guard = DOMAIN_LOGIN if is_login else find_guard(line)
        if guard == DOMAIN_LOGIN and DOMAIN not in present:
            continue
        if guard and guard not in present:
            raise InvalidArgument(
                f"label file {path}: line {number} protects nothing: write {guard}=... on one line"
            )


def list_near_guards(labels: Mapping[str, str] | None) -> list[str]:
    """Return the keys that look like misspellings of the socket restriction label."""
    return [key for key in labels or () if fold(key) != SOCKET and find_guard(key) == SOCKET]


def find_guard(key: str) -> str:
    """Return the access control label that a key resembles, or "".

    Tolerates different punctuation, typos, and a value included in the key.
    """
    if fold(key) in KNOWN:
        return fold(key) if KNOWN[fold(key)].restricts else ""
    letters = "".join(filter(str.isalpha, _cut_value(key).lower()))
    if ("sam" not in letters and "pan" not in letters) or key.startswith(COMPOSE):
        return ""
    for start in ("", "org", "com", "io", "x"):
        name = letters.removeprefix(start).replace("author", "")
        for guard, (spelt, words) in _GUARDS.items():
            is_named = name.startswith("sampan") and any(word in name for word in words)
            is_slip = find_nearest(name, [spelt, "sampandomain", "sampandomains"], 0.85) == spelt
            if is_named or is_slip:
                return guard
    return ""


def find_stray_guard(
    guard: str,
    labels: Mapping[str, str] | None,
    env: Iterable[str] | None,
    annotations: Iterable[str] | None = None,
) -> str:
    """Return where an access control label was misplaced, as by a missing YAML dash, or "".

    The result never includes a value.
    """
    for key, text in (labels or {}).items():
        if not key.startswith(COMPOSE) and not find_guard(key):
            names = _OUR_NAME.findall(f"{key} {text}")
            if guard in map(find_guard, names):
                return f'the label "{_cut_value(key)}"'
    for entry in env or ():
        key, _, text = entry.partition("=")
        is_label = _OUR_NAME.match(key) or text in KNOWN[guard].words  # SAMPAN_SOCKET may be a path
        if is_label and find_guard(key) == guard:
            return "the environment"
    return "the annotations" if guard in map(find_guard, annotations or ()) else ""


def _cut_value(key: str) -> str:
    """Return a key without the value that a colon or a space has left in it."""
    return _VALUE_IN_KEY.sub(r"\1", key)


def guess_key(key: str) -> str | None:
    """Return the known label that a key stands for; "" if no match, None if not Sampan's."""
    if (folded := fold(key)) in KNOWN:
        return folded
    parts = folded.split(".")
    for count, part in enumerate(parts[:2], 1):
        # also matches a typo of "sampan"
        if 4 < len(part) < 8 and len(set(part) ^ set("sampan")) < 2:
            is_ours = folded.startswith(PREFIX)
            names = [known_key[len(PREFIX) :] for known_key in KNOWN]
            near = find_nearest(".".join(parts[count:]), names, 0.6 if is_ours else 0.85)
            return PREFIX + near if near else "" if is_ours else None
    return None


def _explain(key: str, text: str, right: str, place: str) -> str:
    """Return what is wrong with a label that was meant as `intended_key`, or ""."""
    if fold(key) != right:
        return f"{key} is unknown and has no effect" + (f": did you mean {right}?" if right else "")
    known = KNOWN[right]
    if place not in known.places:
        how = " (--label; in a stack file under deploy: labels:)" if SERVICE in known.places else ""
        return f"{key} has no effect on a {place}: set it on a {' or '.join(known.places)}{how}"
    if _tidy_value(known, text) is not None or known.places == (SERVICE,):
        return ""
    near = find_nearest(text, known.words)
    choices = ", ".join(filter(None, [*known.words, known.form]))
    return f"{key}={text} is invalid: " + (f"did you mean {near}?" if near else f"use {choices}")


def find_nearest(word: str, known: Iterable[str], likeness: float = 0.6) -> str:
    """Return the candidate that is most similar to `word`; "" if none is similar enough."""
    from difflib import get_close_matches  # only for mistakes

    return "".join(get_close_matches(fold(word), list(known), 1, likeness))


def drop_inherited(labels: Mapping[str, str], image: Mapping[str, str]) -> dict[str, str]:
    """Return the labels without those inherited from the image, as identified by equal values.

    Compose also writes project and service into the images that it builds, so all Compose labels
    are retained if any of them differs from the image's. An access control label is always
    retained.
    """
    own = {key for key, text in labels.items() if image.get(key) != text}
    is_composed = any(key.startswith(COMPOSE) for key in own)
    own |= {key for key in labels if is_composed and key.startswith(COMPOSE)}
    own |= {key for key in labels if fold(key) in KNOWN and KNOWN[fold(key)].restricts}
    return {key: text for key, text in labels.items() if key in own}


def list_ignored(image: Mapping[str, str] | None, own: Mapping[str, str]) -> list[str]:
    """Return a warning for each Sampan label of an image that only works on a container."""
    return [
        f"label {key} of the image has no effect: only a container's own labels apply"
        for key in read_labels(image)
        if key in KNOWN and key not in own and "image" not in KNOWN[key].places
    ]
