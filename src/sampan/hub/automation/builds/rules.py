r"""Rules that map a source's branches and tags to tags of the image. Pure.

    source        a tag pattern (retention/patterns.py): a name, release/*, or /regex/ that is
                  looked for in the name (anchor it with ^ and $)
    docker_tag    text with {sourceref} and, of a regex, {\\1} to {\\9}
    dockerfile    in the context; / or empty is Dockerfile
    build_context in the repository; empty is the Dockerfile's directory, / the whole repository

Expressions are RE2's: they take linear time whatever a repository's owner writes.
"""

import posixpath
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec import Struct
from msgspec.structs import replace

from sampan.errors import InvalidArgument
from sampan.hub.retention.patterns import (
    BadTagPattern,
    compile_regex,
    is_delimited_regex,
    matches_any,
)

if TYPE_CHECKING:
    import re2

BRANCH = "branch"
TAG = "tag"
MAX_RULES = 50
_MAX_FIELD_LENGTH = 255
_GROUP_REFERENCE = re.compile(r"\{\\([1-9])\}")
_TAG_PATTERN = re.compile(r"[\w][\w.-]{0,127}", re.ASCII)
_REF_PREFIXES = {BRANCH: "refs/heads/", TAG: "refs/tags/"}


class BadBuildRule(InvalidArgument):
    pass


class SourceRef(Struct, frozen=True):
    """A branch or tag of a source. `kind` is BRANCH or TAG."""

    kind: str
    name: str

    @property
    def qualified_name(self) -> str:
        """Return git's full name of the ref, like `refs/heads/main`."""
        return _REF_PREFIXES[self.kind] + self.name


class BuildRule(Struct, frozen=True):
    """One build rule; without `autobuild` it builds only on request."""

    source_type: str
    source: str
    docker_tag: str
    dockerfile: str = "Dockerfile"
    build_context: str = "/"
    autobuild: bool = True
    build_caching: bool = True


DEFAULT_RULE = BuildRule(BRANCH, "/^(main|master)$/", "latest")


def parse_ref(qualified_name: str) -> SourceRef | None:
    """Parse refs/heads/NAME or refs/tags/NAME; None for other refs or an unprintable name."""
    for kind, prefix in _REF_PREFIXES.items():
        name = qualified_name.removeprefix(prefix)
        # The name is written to logs.
        if qualified_name.startswith(prefix) and name and name.isprintable():
            return SourceRef(kind, name)
    return None


def make_image_tag(rule: BuildRule, ref: SourceRef) -> str | None:
    """Return the rule's image tag for `ref`, or None if there is no match or no valid tag.

    The rule's source type must be the ref's kind. A reference to a missing or unmatched group
    expands to "".
    """
    if rule.source_type != ref.kind:
        return None
    groups: tuple[str | None, ...] = ()
    if is_delimited_regex(rule.source):
        match = _compile(rule.source[1:-1]).search(ref.name)
        if match is None:
            return None
        groups = match.groups()
    elif rule.source != ref.name and not (
        _is_pattern(rule.source) and matches_any(ref.name, [rule.source])
    ):
        return None

    def expand_group(match: re.Match[str]) -> str:
        number = int(match[1])
        return (groups[number - 1] or "") if number <= len(groups) else ""

    text = _GROUP_REFERENCE.sub(expand_group, rule.docker_tag.replace("{sourceref}", ref.name))
    return text if _TAG_PATTERN.fullmatch(text) else None


def list_matches(rules: Sequence[BuildRule], ref: SourceRef) -> list[tuple[BuildRule, str]]:
    """Return the rules that match the ref, with their tags; each tag has only its first rule."""
    matches: dict[str, BuildRule] = {}
    for rule in rules:
        tag = make_image_tag(rule, ref)
        if tag is not None:
            matches.setdefault(tag, rule)
    return [(rule, tag) for tag, rule in matches.items()]


def _is_pattern(source: str) -> bool:
    """Return whether the source is a pattern; git ref names cannot contain these characters."""
    return is_delimited_regex(source) or not set("*?[").isdisjoint(source)


def check_rule(rule: BuildRule) -> BuildRule:
    """Validate the rule and return it with normalised Dockerfile and context paths.

    Raises BadBuildRule.
    """
    if rule.source_type not in _REF_PREFIXES:
        raise BadBuildRule("a rule's type must be branch or tag")
    texts = (rule.source, rule.docker_tag, rule.dockerfile, rule.build_context)
    if any(len(text) > _MAX_FIELD_LENGTH or not text.isprintable() for text in texts):
        raise BadBuildRule(
            f"a rule's fields must have at most {_MAX_FIELD_LENGTH} printable characters"
        )
    _check_source(rule.source)
    _check_tag(rule)
    dockerfile, context = _normalise_paths(rule.dockerfile, rule.build_context)
    return replace(rule, dockerfile=dockerfile, build_context=context)


def _check_source(source: str) -> None:
    """Raise BadBuildRule unless `source` is a branch or tag name, a pattern or a /regex/."""
    if not source:
        raise BadBuildRule("a rule needs a source: a name or /regex/")
    if is_delimited_regex(source):
        _compile(source[1:-1])
    elif _is_pattern(source):
        matches_any("", [source])
    elif source.startswith("-") or " " in source or "\\" in source:
        raise BadBuildRule(f"{source!r} is not a valid branch or tag name")


def _check_tag(rule: BuildRule) -> None:
    """Raise BadBuildRule unless the rule's tag template can yield a valid image tag."""
    referenced = {int(number) for number in _GROUP_REFERENCE.findall(rule.docker_tag)}
    group_count = _compile(rule.source[1:-1]).groups if is_delimited_regex(rule.source) else 0
    if any(number > group_count for number in referenced):
        raise BadBuildRule(
            f"{rule.docker_tag!r} refers to a capture group that the source doesn't have"
        )
    sample = _GROUP_REFERENCE.sub("1", rule.docker_tag.replace("{sourceref}", "1"))
    if not _TAG_PATTERN.fullmatch(sample):
        raise BadBuildRule(f"{rule.docker_tag!r} doesn't produce a valid tag")


def _normalise_paths(dockerfile: str, context: str) -> tuple[str, str]:
    """Return the Dockerfile's path relative to the context, and the context as /path.

    An empty Dockerfile path means "Dockerfile", and an empty context means the Dockerfile's
    directory. Raises BadBuildRule if either path escapes through "..".
    """
    dockerfile = dockerfile.strip().removeprefix("./")
    dockerfile = dockerfile.lstrip("/") or "Dockerfile"
    context = context.strip()
    if not context:
        context, dockerfile = posixpath.split(dockerfile)
    paths = (posixpath.normpath(dockerfile), posixpath.normpath("/" + context))
    if paths[0].startswith("..") or ".." in context.split("/"):
        raise BadBuildRule("the Dockerfile and the context must be inside the repository")
    return paths[0], "/" + paths[1].lstrip("/")


def _compile(expression: str) -> "re2._Regexp[str]":
    """Compile an RE2 expression. Raises BadBuildRule if it is invalid."""
    try:
        return compile_regex(expression)
    except BadTagPattern as error:
        raise BadBuildRule(error.message) from error
