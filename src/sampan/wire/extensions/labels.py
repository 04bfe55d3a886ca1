"""Sampan's labels, which carry settings through Docker's API: keys, object types and values.

To add a label, add a constant, a row in `KNOWN_LABELS`, and help in
`cli/commands/help/label_texts.py`. Read labels with `read_labels`, or for a container with
`Container.control_labels`, which excludes image labels. Both normalize keys and values. An invalid
value is left unchanged, and `check_labels` reports it.
"""

from collections.abc import Callable, Iterable, Mapping

from sampan.errors import InvalidArgument
from sampan.lib.records import LightRecord
from sampan.lib.text.lazy_regex import compile_lazily
from sampan.wire.extensions.domain_names import (
    DOMAIN_SYNTAX,
    LOGIN_SYNTAX,
    NAMES_SYNTAX,
    PROTOCOLS,
    normalize_domains,
    normalize_hostnames,
    normalize_login,
    normalize_object_name,
    normalize_object_names,
)
from sampan.wire.extensions.label_values import (
    check_path,
    check_pattern,
    normalize_duration,
    normalize_paths,
    normalize_window,
)

COMPOSE_PREFIX = "com.docker.compose."
HOOK_HAS_LABELS = f"{COMPOSE_PREFIX}hook.sampan_labels"  # the hook has its service's labels
TASK_LABEL = "com.docker.swarm.task.id"

PREFIX = "org.sampan."
HEALTH_ON_FAILURE = "org.sampan.health-on-failure"
HEALTH_ACTIONS = ("none", "kill", "restart", "stop")
UPDATE = "org.sampan.update"
UPDATE_SETTING = "org.sampan.update."  # and a key of `x-sampan.update`
UPDATE_WINDOW = "org.sampan.update-window"
ATOMIC = "org.sampan.atomic"
COOLDOWN = "org.sampan.cooldown"
ALERTS = "org.sampan.alerts"
SOCKET = "org.sampan.socket"
INCLUDED_SOCKET_LEVELS = {
    "discover": {"discover"},
    "watch": {"discover", "watch"},
    "restart": {"discover", "watch", "restart"},
    "diagnose": {"discover", "watch", "diagnose"},
}
SOCKET_LEVELS = tuple(INCLUDED_SOCKET_LEVELS)
MISPLACED = "org.sampan.misplaced"  # set by Compose: where an access control label was misplaced
EGRESS = "org.sampan.egress"
EGRESS_ARGUMENT = "SAMPAN_EGRESS"  # the same for the steps of a build
DOMAIN = "org.sampan.domain"
DOMAIN_CHECK = "org.sampan.domain.check"
DOMAIN_KEEPALIVE = "org.sampan.domain.keepalive"
DOMAIN_PROTOCOL = "org.sampan.domain.protocol"
DOMAIN_REDIRECT = "org.sampan.domain.redirect"
DOMAIN_LOGIN = "org.sampan.domain.login"
DOMAIN_CONFIG = "org.sampan.domain.config"
DOMAIN_CERTIFICATE = "org.sampan.domain.certificate"
ENTRY = "org.sampan.entry"
TRASH = "org.sampan.trash"
BACKUP = "org.sampan.backup"
BACKUP_DUMP = "org.sampan.backup.dump"
BACKUP_EXCLUDE = "org.sampan.backup.exclude"
BACKUP_TEST = "org.sampan.backup.test"
BACKUP_RESTORE_TEST = "org.sampan.backup.trial"  # marks the objects that a restore test created

CONTAINER = "container"
VOLUME = "volume"
NETWORK = "network"
SERVICE = "service"
TASK = "service's container"
BOOLEAN_VALUES = ("true", "false")

# For each access control label: its letters for fuzzy matching, and keywords that suggest it.
_ACCESS_LABEL_HINTS = {
    SOCKET: ("sampansocket", ("sock",)),
    DOMAIN_LOGIN: ("sampandomainlogin", ("login", "auth", "passw")),
    EGRESS: ("sampanegress", ("egres",)),
}
_NOT_TYPOS = ("sampandomain", "sampandomains", "sampaningress")
_VALUE_IN_KEY = compile_lazily(r"(?s)(\w[._-][\w.-]*\w)[:=\s].*")
_SAMPAN_KEY_PATTERN = compile_lazily(r"(?i)org[._-]?sampan[\w.-]{1,40}")
_SYNONYMS = {
    **dict.fromkeys(("yes", "on", "1", "enabled"), "true"),
    **dict.fromkeys(("no", "off", "0", "disabled"), "false"),
    "postgresql": "postgres",
    "mongo": "mongodb",
}


def _check_dump(text: str) -> str:
    """Return a dump command, or a normalized `sqlite:FILE`.

    Raises ValueError for a single word that is a likely typo of a preset such as `postgres`.
    """
    if text.lower().startswith("sqlite:"):
        return f"sqlite:{text[7:].strip()}"
    if text.isalnum() and find_closest_match(
        text, [*KNOWN_LABELS[BACKUP_DUMP].choices, "sqlite"], 0.8
    ):
        raise ValueError(text)
    return text


class KnownLabel(LightRecord, frozen=True):
    """The object types that a label applies to, and its valid values.

    A value is valid if it is in `choices` or `normalize` accepts it. `normalize` raises ValueError
    for an invalid value, and `syntax` describes what it accepts. With `restricts_access` or
    `is_strict`, a mistake is an error instead of a warning.
    """

    object_types: tuple[str, ...]
    choices: tuple[str, ...] = ()
    normalize: Callable[[str], str] | None = None
    syntax: str = ""
    restricts_access: bool = False
    is_strict: bool = False


_CONTAINER_DURATION = KnownLabel(
    (CONTAINER,), (), normalize_duration, "a time such as 30s, 12h or 3d"
)
_UPDATE_DURATION = KnownLabel(
    (CONTAINER, TASK, SERVICE), (), normalize_duration, _CONTAINER_DURATION.syntax
)
# swarm/service_labels.py rejects invalid values of a service's labels.
_NUMBER = KnownLabel((SERVICE,), (), str, "a whole number")
_PORTS = KnownLabel((SERVICE,), (), str, "comma-separated target ports")
_SERVICE_DURATION = KnownLabel((SERVICE,), (), normalize_duration, _CONTAINER_DURATION.syntax)
_EGRESS_SYNTAX = (
    "names, wildcards, addresses and CIDRs, with or without a port; public, audit, none"
)
_SITE_TYPES = (CONTAINER, TASK, SERVICE)
KNOWN_LABELS: Mapping[str, KnownLabel] = {
    HEALTH_ON_FAILURE: KnownLabel((CONTAINER, TASK), HEALTH_ACTIONS),
    UPDATE: KnownLabel((CONTAINER,), ("digest", "minor", "patch"), check_pattern, "/REGEX/"),
    UPDATE_WINDOW: KnownLabel((CONTAINER,), (), normalize_window, "a window such as 02:00-05:00"),
    COOLDOWN: _CONTAINER_DURATION,
    f"{UPDATE_SETTING}order": KnownLabel((CONTAINER,), ("rolling", "stop-first", "atomic")),
    f"{UPDATE_SETTING}on-failure": KnownLabel((CONTAINER,), ("stop", "rollback")),
    f"{UPDATE_SETTING}share-volumes": KnownLabel((CONTAINER,), BOOLEAN_VALUES),
    f"{UPDATE_SETTING}snapshot": KnownLabel((CONTAINER,), ("auto", *BOOLEAN_VALUES)),
    **{UPDATE_SETTING + key: _UPDATE_DURATION for key in ("drain", "timeout", "monitor")},
    ATOMIC: KnownLabel((SERVICE,), BOOLEAN_VALUES),
    ALERTS: KnownLabel((CONTAINER, TASK, SERVICE), BOOLEAN_VALUES),
    SOCKET: KnownLabel((CONTAINER, TASK), SOCKET_LEVELS, restricts_access=True),
    EGRESS: KnownLabel((CONTAINER, TASK), (), str, _EGRESS_SYNTAX, restricts_access=True),
    MISPLACED: KnownLabel((CONTAINER,), normalize=str),
    DOMAIN: KnownLabel(_SITE_TYPES, (), normalize_domains, DOMAIN_SYNTAX, is_strict=True),
    DOMAIN_CHECK: KnownLabel(_SITE_TYPES, ("false",), check_path, "a path such as /healthz"),
    DOMAIN_KEEPALIVE: KnownLabel((CONTAINER,), BOOLEAN_VALUES),
    DOMAIN_PROTOCOL: KnownLabel(_SITE_TYPES, PROTOCOLS, is_strict=True),
    DOMAIN_REDIRECT: KnownLabel(_SITE_TYPES, (), normalize_hostnames, NAMES_SYNTAX, is_strict=True),
    DOMAIN_LOGIN: KnownLabel(_SITE_TYPES, (), normalize_login, LOGIN_SYNTAX, restricts_access=True),
    DOMAIN_CONFIG: KnownLabel(
        (TASK, SERVICE), (), normalize_object_name, "a config's name", is_strict=True
    ),
    DOMAIN_CERTIFICATE: KnownLabel(
        (TASK, SERVICE), (), normalize_object_names, "comma-separated secret names", is_strict=True
    ),
    ENTRY: KnownLabel(("node",), BOOLEAN_VALUES),
    TRASH: KnownLabel((CONTAINER, VOLUME, NETWORK), BOOLEAN_VALUES),
    BACKUP: KnownLabel((CONTAINER, TASK, VOLUME), BOOLEAN_VALUES),
    BACKUP_DUMP: KnownLabel(
        (CONTAINER, TASK),
        ("postgres", "mysql", "mariadb", "mongodb"),
        _check_dump,
        "sqlite:FILE, or a command",
    ),
    BACKUP_EXCLUDE: KnownLabel(
        (CONTAINER, TASK), (), normalize_paths, "comma-separated absolute paths"
    ),
    BACKUP_TEST: KnownLabel((CONTAINER,), BOOLEAN_VALUES),
    BACKUP_RESTORE_TEST: KnownLabel((CONTAINER, VOLUME, NETWORK), normalize=str),
    **{f"{PREFIX}scale.{key}": _NUMBER for key in ("min", "max", "requests")},
    f"{PREFIX}scale.cpu": KnownLabel((SERVICE,), (), str, "a percentage such as 70%"),
    f"{PREFIX}scale.calm": _SERVICE_DURATION,
    f"{PREFIX}rebalance": _SERVICE_DURATION,
    f"{PREFIX}keep-source": _PORTS,
    f"{PREFIX}proxy-protocol.v1": _PORTS,
    f"{PREFIX}proxy-protocol.v2": _PORTS,
    f"{PREFIX}schedule": KnownLabel((SERVICE,), (), str, "a five-field cron expression, or @daily"),
    f"{PREFIX}schedule.timezone": KnownLabel(
        (SERVICE,), (), str, "a time zone such as Europe/Berlin"
    ),
    f"{PREFIX}schedule.overlap": KnownLabel((SERVICE,), ("skip", "wait", "replace")),
    f"{PREFIX}on-update": KnownLabel(("secret", "config"), (), str, "a signal, restart or nothing"),
    f"{PREFIX}send-volumes": KnownLabel(("node",), BOOLEAN_VALUES),
    f"{PREFIX}stand-in": KnownLabel(("image", CONTAINER), normalize=str),
}


def normalize_word(word: str) -> str:
    """Return a key or a word in lower case, with hyphens for underscores."""
    return word.strip().lower().replace("_", "-")


def read_labels(labels: Mapping[str, str] | None) -> dict[str, str]:
    """Return a copy with Sampan's keys and values normalized; an exactly spelled key wins.

    Unknown keys and invalid values are unchanged. The update order `atomic` is expanded.
    """
    normalized = dict(labels or {})
    for key in [key for key in normalized if "sampan" in key.lower()]:
        if (intended_key := normalize_word(key)) in KNOWN_LABELS:
            text = normalized.pop(key)
            if intended_key == key or intended_key not in (labels or ()):
                normalized[intended_key] = (
                    _normalize_value(KNOWN_LABELS[intended_key], text) or text
                )
    if normalized.get(f"{UPDATE_SETTING}order") == "atomic":
        normalized[f"{UPDATE_SETTING}order"] = "rolling"
        normalized.setdefault(f"{UPDATE_SETTING}on-failure", "rollback")
    return normalized


def _normalize_value(label: KnownLabel, text: str) -> str | None:
    """Return the normalized value, or None if it is invalid for the label.

    Matches the label's choices first, ignoring case and accepting synonyms such as "yes" for
    "true".
    """
    for word in (normalize_word(text), _SYNONYMS.get(normalize_word(text))):
        if word in label.choices:
            return word
    try:
        return label.normalize(text.strip()) if label.normalize else None
    except ValueError:
        return None


def check_labels(labels: Mapping[str, str] | None, object_type: str) -> list[str]:
    """Return a warning for each Sampan label that has no effect on an object of `object_type`.

    Raises InvalidArgument instead if that label, or its closest match, restricts access, and if a
    strict label has an invalid value or is on the wrong type of object.
    """
    warnings = []
    for key, text in (labels or {}).items():
        if (access_label := find_access_label(key)) == DOMAIN_LOGIN:
            _check_login(key, text, object_type)
        elif access_label == EGRESS:
            _check_egress(key, text, object_type)
        elif (intended_key := guess_key(key)) is not None and (
            problem := _describe_problem(key, text, intended_key, object_type)
        ):
            if intended_key and (
                KNOWN_LABELS[intended_key].restricts_access
                or (KNOWN_LABELS[intended_key].is_strict and intended_key == normalize_word(key))
            ):
                raise InvalidArgument(f"label {problem}")
            warnings.append(f"label {problem}")
    return warnings


def _check_login(key: str, text: str, object_type: str) -> None:
    """Raise InvalidArgument for a login label that is misspelled, invalid or misplaced.

    The message never quotes the value, which may be a password.
    """
    if normalize_word(key) != DOMAIN_LOGIN:
        raise InvalidArgument(
            f"label {_strip_value(key)} protects nothing: write {DOMAIN_LOGIN}=..."
        )
    if object_type not in KNOWN_LABELS[DOMAIN_LOGIN].object_types:
        raise InvalidArgument(
            f"label {key} has no effect on a {object_type}: set it on a container"
        )
    if _normalize_value(KNOWN_LABELS[DOMAIN_LOGIN], text) is None:
        raise InvalidArgument(f"label {key} is invalid: use {LOGIN_SYNTAX}")


def _check_egress(key: str, text: str, object_type: str) -> None:
    """Raise InvalidArgument for an allowlist that is misspelled, invalid or not on a container."""
    from sampan.wire.extensions.egress import parse_allowlist

    if normalize_word(key) != EGRESS:
        raise InvalidArgument(f'label "{key}" restricts nothing: write {EGRESS}=LIST')
    if object_type not in {CONTAINER, TASK}:
        hint = (
            " (--container-label; in a stack file under labels:)" if object_type == SERVICE else ""
        )
        raise InvalidArgument(
            f"label {key} restricts nothing on a {object_type}: set it on a container{hint}"
        )
    parse_allowlist(text)


def check_label_file(path: str, lines: Iterable[str], labels: Mapping[str, str]) -> None:
    """Raise InvalidArgument for an incomplete access control label that is not in `labels`.

    That is a line without "=" that resembles such a key or is a `USER:HASH` value. A login is
    checked only if `labels` has a domain. Docker's grammars drop a name without a value, so the
    engine can't reject it.
    """
    normalized = read_labels(labels)
    for number, line in enumerate(map(str.strip, lines), 1):
        if line.startswith("#") or "=" in line:
            continue
        is_login = _normalize_value(KNOWN_LABELS[DOMAIN_LOGIN], line) is not None
        access_label = DOMAIN_LOGIN if is_login else find_access_label(line)
        if access_label == DOMAIN_LOGIN and DOMAIN not in normalized:
            continue
        if access_label and access_label not in normalized:
            raise InvalidArgument(
                f"label file {path}: line {number} protects nothing: "
                f"write {access_label}=... on one line"
            )


def list_misspelled_socket_keys(labels: Mapping[str, str] | None) -> list[str]:
    """Return the keys that look like misspellings of the socket restriction label."""
    return [
        key
        for key in labels or ()
        if normalize_word(key) != SOCKET and find_access_label(key) == SOCKET
    ]


def find_access_label(key: str) -> str:
    """Return the access control label that a key resembles, or "".

    Tolerates different punctuation, typos, and a value included in the key.
    """
    if normalize_word(key) in KNOWN_LABELS:
        return normalize_word(key) if KNOWN_LABELS[normalize_word(key)].restricts_access else ""
    letters = "".join(filter(str.isalpha, _strip_value(key).lower()))
    if ("sam" not in letters and "pan" not in letters) or key.startswith(COMPOSE_PREFIX):
        return ""
    for start in ("", "org", "com", "io", "x"):
        name = letters.removeprefix(start).replace("author", "")
        for access_label, (spelling, keywords) in _ACCESS_LABEL_HINTS.items():
            has_keyword = name.startswith("sampan") and any(keyword in name for keyword in keywords)
            is_typo = find_closest_match(name, [spelling, *_NOT_TYPOS], 0.85) == spelling
            if has_keyword or is_typo:
                return access_label
    return ""


def find_misplaced_access_label(
    access_label: str,
    labels: Mapping[str, str] | None,
    env: Iterable[str] | None,
    annotations: Iterable[str] | None = None,
) -> str:
    """Return where an access control label was misplaced, as by a missing YAML dash, or "".

    The result is `the label "KEY"`, "the environment" or "the annotations", and never includes a
    value.
    """
    for key, text in (labels or {}).items():
        if not key.startswith(COMPOSE_PREFIX) and not find_access_label(key):
            names = _SAMPAN_KEY_PATTERN.findall(f"{key} {text}")
            if access_label in map(find_access_label, names):
                return f'the label "{_strip_value(key)}"'
    for entry in env or ():
        key, _, text = entry.partition("=")
        # SAMPAN_SOCKET may be a path.
        is_label = _SAMPAN_KEY_PATTERN.match(key) or text in KNOWN_LABELS[access_label].choices
        if is_label and find_access_label(key) == access_label:
            return "the environment"
    return "the annotations" if access_label in map(find_access_label, annotations or ()) else ""


def _strip_value(key: str) -> str:
    """Return a key without the value that a colon or a space has left in it."""
    return _VALUE_IN_KEY.sub(r"\1", key)


def guess_key(key: str) -> str | None:
    """Return the known label that a key stands for; "" if no match, None if not Sampan's.

    A key with another prefix, such as a misspelled "sampan", needs a closer match.
    """
    if (normalized := normalize_word(key)) in KNOWN_LABELS:
        return normalized
    parts = normalized.split(".")
    for count, part in enumerate(parts[:2], 1):
        # also matches a typo of "sampan"
        if 4 < len(part) < 8 and len(set(part) ^ set("sampan")) < 2:
            has_prefix = normalized.startswith(PREFIX)
            names = [known_key[len(PREFIX) :] for known_key in KNOWN_LABELS if known_key != EGRESS]
            closest = find_closest_match(
                ".".join(parts[count:]), names, 0.6 if has_prefix else 0.85
            )
            return PREFIX + closest if closest else "" if has_prefix else None
    return None


def _describe_problem(key: str, text: str, intended_key: str, object_type: str) -> str:
    """Return what is wrong with a label that was meant as `intended_key`, or "".

    Checks the key's spelling, the object type, and then the value. Values of service-only labels
    are not checked here.
    """
    if normalize_word(key) != intended_key:
        return f"{key} is unknown and has no effect" + (
            f": did you mean {intended_key}?" if intended_key else ""
        )
    label = KNOWN_LABELS[intended_key]
    if object_type not in label.object_types:
        hint = (
            " (--label; in a stack file under deploy: labels:)"
            if SERVICE in label.object_types
            else ""
        )
        return f"{key} has no effect on a {object_type}: set it on a {' or '.join(label.object_types)}{hint}"
    if _normalize_value(label, text) is not None or label.object_types == (SERVICE,):
        return ""
    suggestion = find_closest_match(text, label.choices)
    choices = ", ".join(filter(None, [*label.choices, label.syntax]))
    return f"{key}={text} is invalid: " + (
        f"did you mean {suggestion}?" if suggestion else f"use {choices}"
    )


def find_closest_match(word: str, candidates: Iterable[str], min_similarity: float = 0.6) -> str:
    """Return the candidate that is most similar to `word`; "" if none is similar enough."""
    from difflib import get_close_matches  # only for mistakes

    return "".join(get_close_matches(normalize_word(word), list(candidates), 1, min_similarity))


def drop_inherited(labels: Mapping[str, str], image_labels: Mapping[str, str]) -> dict[str, str]:
    """Return the labels without those inherited from the image, as identified by equal values.

    Compose also writes project and service into the images that it builds, so all Compose labels
    are retained if any of them differs from the image's. An access control label is always
    retained.
    """
    retained = {key for key, text in labels.items() if image_labels.get(key) != text}
    has_compose_labels = any(key.startswith(COMPOSE_PREFIX) for key in retained)
    retained |= {key for key in labels if has_compose_labels and key.startswith(COMPOSE_PREFIX)}
    retained |= {
        key
        for key in labels
        if normalize_word(key) in KNOWN_LABELS
        and KNOWN_LABELS[normalize_word(key)].restricts_access
    }
    return {key: text for key, text in labels.items() if key in retained}


def list_ignored_image_labels(
    image_labels: Mapping[str, str] | None, container_labels: Mapping[str, str]
) -> list[str]:
    """Return a warning for each Sampan label of an image that only works on a container.

    Skips unknown labels, and labels that the container sets too.
    """
    return [
        f"label {key} of the image has no effect: only a container's own labels apply"
        for key in read_labels(image_labels)
        if key in KNOWN_LABELS
        and key not in container_labels
        and "image" not in KNOWN_LABELS[key].object_types
    ]
