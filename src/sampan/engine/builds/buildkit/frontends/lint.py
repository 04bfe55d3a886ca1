"""The frontend request frontend.lint: errors and warnings of a Dockerfile, without a build.

The answer is metadata: `result.json` is a LintResults as BuildKit's subrequests/lint has it,
`result.txt` the same for people, `result.statuscode` the client's exit status. Pure.
"""

import base64
import re
from collections.abc import Callable, Mapping
from functools import partial

import msgspec

from sampan.builder.dockerfile.bases import check_bases
from sampan.builder.dockerfile.excerpt import render_excerpt
from sampan.builder.dockerfile.lint import Linted, LintFailed, lint
from sampan.builder.dockerfile.source import SourceRange
from sampan.builder.dockerfile.stages import Dockerfile, parse_dockerfile
from sampan.builder.dockerfile.undefined import EnvironmentOf
from sampan.engine.builds.buildkit.failures import word_failure
from sampan.errors import SampanError

LINT_REQUEST = "frontend.lint"
VERSION = b"1.0.0"  # of the subrequest


class LintPosition(msgspec.Struct, frozen=True):
    line: int
    character: int = 0


class LintSpan(msgspec.Struct, frozen=True):
    start: LintPosition
    end: LintPosition


class _Location(msgspec.Struct, frozen=True, kw_only=True):
    sourceIndex: int = 0
    ranges: list[LintSpan] = []


class _Warning(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    ruleName: str = ""
    description: str = ""
    url: str = ""
    detail: str = ""
    location: _Location | None = None


class _Source(msgspec.Struct, frozen=True, kw_only=True):
    filename: str
    data: str
    language: str = "Dockerfile"


class _Error(msgspec.Struct, frozen=True, kw_only=True):
    message: str
    location: _Location


class _Results(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    warnings: list[_Warning]
    sources: list[_Source]
    buildError: _Error | None = None


def describe_lint(
    name: str,
    text: str,
    given: Mapping[str, str | None],
    *,
    excluded: Callable[[str], bool] | None,
    environment_of: EnvironmentOf | None = None,
) -> Mapping[str, bytes]:
    """Lint a Dockerfile and return the answer. `given` are the build arguments."""
    body = base64.b64encode(text.encode("utf-8", "surrogateescape")).decode()
    check = partial(lint, given=given, excluded=excluded, environment_of=environment_of)
    results = _collect_results(text, given, check, [_Source(filename=name, data=body)])
    failed = bool(results.warnings or results.buildError)
    return {
        "result.json": msgspec.json.encode(results),
        "result.txt": _render_text(name, text, results).encode("utf-8", "replace"),
        "result.statuscode": b"1" if failed else b"0",
        "version": VERSION,
    }


def make_rule_url(rule: str) -> str:
    """Return the address of a rule's page in Docker's documentation."""
    words = re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "-", rule)
    return f"https://docs.docker.com/go/dockerfile/rule/{words.lower()}/"


def _collect_results(
    text: str,
    given: Mapping[str, str | None],
    check: Callable[[Dockerfile], Linted],
    sources: list[_Source],
) -> _Results:
    """Parse and lint a Dockerfile's text; return its warnings and any build error."""
    linted = Linted((), is_error=False)
    failed: _Error | None = None
    try:
        file = parse_dockerfile(text)
        linted = check(file)
        check_bases(file, given)
        if linted.is_error and linted.warnings:
            raise LintFailed(linted)
    except SampanError as error:
        where = getattr(error, "where", None)
        failed = _Error(message=word_failure(error), location=_locate(where))
    warnings = [
        _Warning(
            ruleName=one.rule.name,
            description=one.rule.description,
            url=make_rule_url(one.rule.name),
            detail=one.message,
            location=_locate(one.where),
        )
        for one in linted.warnings
    ]
    return _Results(warnings=warnings, sources=sources, buildError=failed)


def _locate(where: SourceRange | None) -> _Location:
    """Convert a range of Dockerfile lines to a location in the lint result."""
    if where is None:
        return _Location()
    return _Location(
        ranges=[LintSpan(LintPosition(where.first_line), LintPosition(where.last_line))]
    )


def _render_text(name: str, text: str, results: _Results) -> str:
    """Format lint warnings with excerpts of the Dockerfile `text`, then any error."""
    lines: list[str] = []
    source = text.split("\n")
    for warning in results.warnings:
        url = f" - {warning.url}" if warning.url else ""
        lines += [f"WARNING: {warning.ruleName or 'Warning'}{url}", warning.detail or ""]
        for span in warning.location.ranges if warning.location is not None else ():
            lines += render_excerpt(name, source, range(span.start.line, span.end.line + 1))
        lines.append("")
    if results.buildError is not None:
        lines.append(f"ERROR: {results.buildError.message}")
    return "\n".join(lines).rstrip("\n") + "\n" if lines else ""
