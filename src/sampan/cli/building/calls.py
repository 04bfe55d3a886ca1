"""`--call`: run a frontend subrequest instead of a build, and print its result.

    check      lint warnings for the Dockerfile; the exit status is 1 if there are any
    outline    build arguments, secrets and SSH agents that a target uses
    targets    the Dockerfile's stages

`format=json` prints the raw result, and `ignorestatus=true` makes the status 0.
"""

import json
import sys

from sampan.cli.building.fields import split_fields
from sampan.cli.type_hints import Mapping
from sampan.lib.text.flags import VALUE_PARSERS, Flags

_REQUEST_IDS = {
    "check": "frontend.lint",
    "lint": "frontend.lint",
    "outline": "frontend.outline",
    "targets": "frontend.targets",
}


class FrontendCall:
    """A value of --call; `request` is the frontend's request ID."""

    __slots__ = ("as_json", "ignores_status", "request")

    def __init__(
        self, request: str, *, as_json: bool = False, ignores_status: bool = False
    ) -> None:
        self.request = request
        self.as_json = as_json
        self.ignores_status = ignores_status


def parse_call(text: str) -> FrontendCall | None:
    """Parse --call; return None for an ordinary build. Raises ValueError."""
    name = ""
    as_json = False
    ignores_status = False
    for field in split_fields(text):
        key, equals, value = field.partition("=")
        if not equals and not name:
            name = field
        elif key == "format" and value in {"json", "text"}:
            as_json = value == "json"
        elif key == "ignorestatus" and value in {"true", "false", "1", "0"}:
            ignores_status = value in {"true", "1"}
        else:
            raise ValueError(f"invalid field {field!r}")
    if name in {"", "build"}:
        return None
    if name not in _REQUEST_IDS:
        raise ValueError(
            f"{name} is not one of build, {', '.join(sorted(_REQUEST_IDS.keys() - {'lint'}))}"
        )
    return FrontendCall(_REQUEST_IDS[name], as_json=as_json, ignores_status=ignores_status)


def parse_check(text: str) -> FrontendCall | None:
    """Parse --check, a switch that stands for --call=check. Raises ValueError."""
    return parse_call("check" if VALUE_PARSERS["bool"](text) else "build")


def find_call(flags: Flags) -> FrontendCall | None:
    """Return the frontend request that `--call` asks for, or None for a plain build."""
    call = flags.value("call")
    return call if isinstance(call, FrontendCall) else None


def print_call_result(call: FrontendCall, response: Mapping[str, str]) -> int:
    """Print the result of a frontend subrequest to stdout, and return the exit status."""
    if call.as_json:
        sys.stdout.write(response.get("result.json", "{}").rstrip("\n") + "\n")
    elif call.request == _REQUEST_IDS["check"]:
        _print_lint_warnings(response)
    else:
        sys.stdout.write(response.get("result.txt", "").rstrip("\n") + "\n")
    return 0 if call.ignores_status else int(response.get("result.statuscode", "0"))


def _print_lint_warnings(response: Mapping[str, str]) -> None:
    """Print the lint warnings of a build check, and how many there are.

    The count is omitted if the result has a build error.
    """
    text = response.get("result.txt", "").rstrip("\n")
    results = json.loads(response.get("result.json", "{}"))
    count = len(results.get("warnings") or ())
    failed = bool(results.get("buildError"))
    if text:
        sys.stdout.write(text + ("\n" if failed else "\n\n"))
    if not failed:
        subject = "1 warning has" if count == 1 else f"{count} warnings have"
        summary = f"{subject} been found!" if count else "no warnings found."
        sys.stdout.write(f"Check complete, {summary}\n")
