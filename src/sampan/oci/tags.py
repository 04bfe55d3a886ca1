"""Version ordering of image tags, and the tag rules of automatic updates. Does no I/O."""

import re
from collections.abc import Iterable
from contextlib import suppress

from sampan.errors import InvalidArgument
from sampan.oci.reference import parse_reference
from sampan.wire.extensions.labels import UPDATE

_PRERELEASE_MARKERS = ("dev", "alpha", "a", "beta", "b", "pre", "preview", "rc")  # in sort order
_PRERELEASE_REGEX = rf"[-_.]?(?i:{'|'.join(_PRERELEASE_MARKERS)})(?:[-_.]?\d+)?(?=[-_]|$)"
_VERSION_PATTERN = re.compile(rf"(v?)(\d+(?:\.\d+)*)({_PRERELEASE_REGEX})?([-_].*)?")
# These count the builds of one version. Other numbers, as in -alpine3.19 or -pg16, name a variant.
_BUILD_NUMBER_PATTERN = re.compile(r"(?<=-)(ls|r|rev|build)\d+\b")
_VARIABLE_PART_PATTERN = re.compile(r"(?P<hash>(?=[a-f]*\d)[0-9a-f]{7,}\b)|\d+")
_FIXED_NUMBERS = {"minor": 1, "patch": 2}


def make_sort_key(tag: str) -> list[tuple[int, int, str]]:
    """Return a sort key that compares numbers numerically and puts pre-releases first.

    Case, separators and a leading `v` are ignored.
    """
    tokens = re.findall(r"\d+|[a-z]+", re.sub(r"^v(?=\d)", "", tag.lower()))
    key = [
        (2, int(token), "")
        if token.isdigit()
        else (-1, _PRERELEASE_MARKERS.index(token), "")
        if token in _PRERELEASE_MARKERS
        else (1, 0, token)
        for token in tokens
    ]
    return [*key, (0, 0, "")]


def compile_rule(rule: str, tag: str) -> re.Pattern[str] | None:
    """Return a pattern of the tags that `rule` allows as updates of `tag`; None for `digest`.

    `minor` keeps the first number and `patch` the first two. Both keep the count of numbers and the
    suffix, except its build numbers. A pre-release also matches other pre-releases of its version.
    `/REGEX/` is used as given. Raises InvalidArgument for an invalid rule, or if `minor` or `patch`
    gets a tag that is not a version.
    """
    if rule == "digest":
        return None
    if rule in _FIXED_NUMBERS:
        if (version := _VERSION_PATTERN.fullmatch(tag)) is None:
            raise InvalidArgument(
                f"{UPDATE}={rule} needs a tag like 1.2.3, not {tag}: use digest or /REGEX/"
            )
        numbers = _make_version_regex(version, _FIXED_NUMBERS[rule])
        if version[3]:  # later candidates of this version, and releases
            numbers = f"(?:{numbers}|{version[1]}{re.escape(version[2])}{_PRERELEASE_REGEX})"
        return re.compile(
            numbers + _BUILD_NUMBER_PATTERN.sub(r"\1\\d+", _escape_suffix(version[4]))
        )
    if len(rule) > 2 and rule[0] == rule[-1] == "/":
        try:
            return re.compile(rule[1:-1])
        except (re.error, OverflowError) as error:
            raise InvalidArgument(f"invalid {UPDATE} {rule!r}: {error}") from error
    raise InvalidArgument(f"invalid {UPDATE} {rule!r}: must be digest, minor, patch or /REGEX/")


def _make_version_regex(version: re.Match[str], fixed: int) -> str:
    """Return a regex for the version that keeps its first `fixed` numbers and varies the rest."""
    numbers = version[2].split(".")
    return version[1] + r"\.".join([*numbers[:fixed], *[r"\d+"] * (len(numbers) - fixed)])


def _escape_suffix(suffix: str | None) -> str:
    """Escape the dots of a tag's suffix for use in a regex; None gives ""."""
    return (suffix or "").replace(".", r"\.")


def list_allowed_tags(pattern: re.Pattern[str], current: str, tags: Iterable[str]) -> list[str]:
    """Return the matching tags that are `current` or higher, highest last.

    If `current` does not match the pattern, a tag is left out only if both are versions and the tag
    is not higher.
    """
    lowest = make_sort_key(current)
    matching = sorted((make_sort_key(tag), tag) for tag in filter(pattern.fullmatch, tags))
    if not pattern.fullmatch(current):  # then only versions can be compared, and not `latest`
        is_version = _VERSION_PATTERN.fullmatch
        return [
            tag
            for key, tag in matching
            if key > lowest or not (is_version(current) and is_version(tag))
        ]
    return [tag for key, tag in matching if key > lowest or tag == current]


def diagnose_rule(rule: str, tag: str, available: list[str]) -> str:
    """Explain why a rule can never find a newer tag and suggest another, or return "".

    The reasons are: a regex matches no available tag, the tag has too few numbers for the rule, or
    the highest version has a different suffix.
    """
    pattern = compile_rule(rule, tag)
    version = _VERSION_PATTERN.fullmatch(tag)
    if pattern is None or version is None or rule not in _FIXED_NUMBERS:
        matches_nothing = pattern and not any(map(pattern.fullmatch, available))
        return f"{rule} matches none of the registry's tags" if matches_nothing else ""
    fixed = _FIXED_NUMBERS[rule]
    count = version[2].count(".") + 1
    if count <= fixed and not version[3]:
        suggestion = (
            "minor"
            if count > 1
            else f"/{_make_version_regex(version, 0)}{_escape_suffix(version[4])}/"
        )
        return f"{rule} can never match a higher version than {tag}; {suggestion} would"
    suffix = _VARIABLE_PART_PATTERN.sub(
        lambda match: "[0-9a-f]+" if match["hash"] else r"\d+", _escape_suffix(version[4])
    )
    wider = re.compile(_make_version_regex(version, fixed) + suffix)
    for highest in list_allowed_tags(wider, tag, available)[-1:]:
        if not pattern.fullmatch(highest) and not re.match(
            rf"{version[1]}{re.escape(version[2])}\b", highest
        ):
            return (
                f"{rule} can't match {highest}, which has a different suffix; /{wider.pattern}/ "
                "would"
            )
    return ""


def decide_keep_update(declared: str, installed: str, rules: Iterable[str]) -> tuple[bool, str]:
    """Return whether a service keeps its automatically updated image, and a warning or "".

    The `installed` image is kept, with a warning, if one of the `rules` allows it as an update of
    the tag that the Compose file declares. Otherwise there is a warning only if the declared tag is
    a lower version of the same repository. Invalid rules are ignored.
    """
    old, new = (parse_reference(image).with_default_tag() for image in (declared, installed))
    if old.name != new.name or not (old.tag and new.tag):
        return False, ""
    is_lower = make_sort_key(old.tag) < make_sort_key(new.tag)
    for rule in rules:
        with suppress(InvalidArgument):
            pattern = compile_rule(rule, old.tag)
            if pattern and old.tag != new.tag and list_allowed_tags(pattern, old.tag, [new.tag]):
                return True, f"keeps {installed} from an automatic update; the file says {old.tag}"
    is_revert = is_lower and _VERSION_PATTERN.fullmatch(old.tag)
    return False, f"reverts to {declared} from {new.tag}, an automatic update" if is_revert else ""
