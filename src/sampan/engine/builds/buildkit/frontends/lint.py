"""The frontend request frontend.lint: errors and warnings of a Dockerfile, without a build.

The response is metadata: `result.json` is LintResults from BuildKit's subrequests/lint,
`result.txt` is the human-readable form, and `result.statuscode` is the client's exit status. This
module does no I/O.
"""

import re
from collections.abc import Callable, Mapping

import msgspec

from sampan.builder.dockerfile.bases import check_bases
from sampan.builder.dockerfile.excerpt import render_excerpt
from sampan.builder.dockerfile.lint import LintFailed, LintResult, lint
from sampan.builder.dockerfile.source import SourceRange
from sampan.builder.dockerfile.stages import parse_dockerfile
from sampan.builder.dockerfile.undefined import EnvironmentOf
from sampan.engine.builds.buildkit.failures import format_failure
from sampan.errors import SampanError

LINT_REQUEST = "frontend.lint"
SUBREQUEST_VERSION = b"1.0.0"  # of the subrequest


class LintPosition(msgspec.Struct, frozen=True):
    line: int
    character: int = 0


class LintSpan(msgspec.Struct, frozen=True):
    start: LintPosition
    end: LintPosition


def describe_lint(
    name: str,
    text: str,
    build_args: Mapping[str, str | None],
    *,
    excluded: Callable[[str], bool] | None,
    environment_of: EnvironmentOf | None = None,
) -> Mapping[str, bytes]:
    """Lint a Dockerfile and return the response metadata; an error is included, not raised.

    The status code is 1 if there is any warning or error.
    """
    linted = LintResult((), is_error=False)
    failure = None
    try:
        file = parse_dockerfile(text)
        linted = lint(file, build_args, excluded=excluded, environment_of=environment_of)
        check_bases(file, build_args)
        if linted.is_error and linted.warnings:
            raise LintFailed(linted)
    except SampanError as error:
        failure = error
    warnings = []
    lines = []
    for warning in linted.warnings:
        rule = warning.rule
        url = make_rule_url(warning.rule.name)
        rule_info = {"ruleName": rule.name, "description": rule.description, "url": url}
        warnings.append(
            {**rule_info, "detail": warning.message, "location": _make_location(warning.where)}
        )
        line_range = range(warning.where.first_line, warning.where.last_line + 1)
        excerpt = render_excerpt(name, text.split("\n"), line_range)
        lines += [f"WARNING: {rule.name} - {url}", warning.message, *excerpt, ""]
    data = text.encode("utf-8", "surrogateescape")  # becomes base64
    source = {"filename": name, "data": data, "language": "Dockerfile"}
    results: dict[str, object] = {"warnings": warnings, "sources": [source]}
    if failure is not None:
        message = format_failure(failure)
        source_range = getattr(failure, "where", None)
        results["buildError"] = {"message": message, "location": _make_location(source_range)}
        lines.append(f"ERROR: {message}")
    report = "\n".join(lines).rstrip("\n") + "\n" if lines else ""
    return {
        "result.json": msgspec.json.encode(results),
        "result.txt": report.encode("utf-8", "replace"),
        "result.statuscode": b"1" if lines else b"0",
        "version": SUBREQUEST_VERSION,
    }


def make_rule_url(rule: str) -> str:
    """Return the address of a rule's page in Docker's documentation."""
    slug = re.sub(r"(?<=[a-z])(?=[A-Z])|(?<=[A-Z])(?=[A-Z][a-z])", "-", rule)
    return f"https://docs.docker.com/go/dockerfile/rule/{slug.lower()}/"


def make_span(source_range: SourceRange) -> LintSpan:
    return LintSpan(LintPosition(source_range.first_line), LintPosition(source_range.last_line))


def _make_location(source_range: SourceRange | None) -> dict[str, object]:
    """Convert a range of Dockerfile lines to a location in the lint result."""
    return {"sourceIndex": 0, "ranges": [] if source_range is None else [make_span(source_range)]}
