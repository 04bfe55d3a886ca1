"""`version`: client and engine."""

import os

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.main import get_version
from sampan.cli.output import render_document
from sampan.cli.type_hints import Any
from sampan.client.api import API_VERSION
from sampan.errors import SampanError
from sampan.lib.jsontext import encode
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import NANOS

LABEL_WIDTH = 18


def _parse_version(version: str) -> tuple[int, ...]:
    """Return the numeric parts of a dotted version; other parts are dropped."""
    return tuple(int(part) for part in version.split(".") if part.isdecimal())


def _describe_client(context: Context, server: dict[str, Any] | None) -> dict[str, Any]:
    """Return the client's fields of `version`; `ApiVersion` is capped at the server's."""
    import platform

    from sampan.lib import build_info

    api_version = context.client.version or API_VERSION
    if server and server.get("ApiVersion"):
        api_version = min(api_version, server["ApiVersion"], key=_parse_version)
    machine = os.uname().machine
    return {
        "Version": get_version(),
        "ApiVersion": api_version,
        "DefaultAPIVersion": API_VERSION,
        "PythonVersion": platform.python_version(),
        "GitCommit": build_info.read_commit(),
        "BuildTime": _format_build_time(build_info.read_build_time()),
        "Os": "linux",
        "Arch": {"x86_64": "amd64", "aarch64": "arm64"}.get(machine, machine),
        "Context": context.context_name,
    }


def _format_build_time(timestamp: str) -> str:
    """Format a time like "Wed Nov 22 08:27:20 2026"; other text is returned unchanged."""
    from datetime import UTC, datetime

    from sampan.lib.go import gotime

    try:
        seconds = gotime.parse_ns(timestamp) // NANOS
    except ValueError:
        return timestamp
    return f"{datetime.fromtimestamp(seconds, UTC):%a %b %e %H:%M:%S %Y}" if seconds else timestamp


def _format_line(label: str, value: object, indent: int) -> str:
    return " " * indent + f"{label}:".ljust(LABEL_WIDTH + 1 - indent + 1) + f"{value}\n"


def _format_client(client: dict[str, Any]) -> str:
    """Format the Client section; a lowered API version shows "(downgraded from ...)"."""
    api_version = client["ApiVersion"]
    default = client["DefaultAPIVersion"]
    api = api_version if api_version == default else f"{api_version} (downgraded from {default})"
    return (
        "Client: Sampan\n"
        + _format_line("Version", client["Version"], 1)
        + _format_line("API version", api, 1)
        + _format_line("Python version", client["PythonVersion"], 1)
        + _format_line("Git commit", client["GitCommit"], 1)
        + _format_line("Built", client["BuildTime"], 1)
        + _format_line("OS/Arch", f"{client['Os']}/{client['Arch']}", 1)
        + _format_line("Context", client["Context"], 1)
    )


def _format_component(name: str, version: str, details: dict[str, Any]) -> str:
    """Format a server component's version, followed by those of its details that are set."""
    lines = [f" {name}:\n", _format_line("Version", version, 2)]
    if "ApiVersion" in details:
        min_version = details.get("MinAPIVersion", "")
        lines.append(
            _format_line(
                "API version", f"{details['ApiVersion']} (minimum version {min_version})", 2
            )
        )
    for label, key in (
        ("Go version", "GoVersion"),
        ("Python version", "PythonVersion"),
        ("Git commit", "GitCommit"),
        ("Built", "BuildTime"),
    ):
        if details.get(key) and not (key == "GitCommit" and "ApiVersion" not in details):
            value = _format_build_time(details[key]) if key == "BuildTime" else details[key]
            lines.append(_format_line(label, value, 2))
    if "Os" in details:
        lines.append(_format_line("OS/Arch", f"{details['Os']}/{details.get('Arch', '')}", 2))
    if "Experimental" in details:
        lines.append(_format_line("Experimental", details["Experimental"], 2))
    if "ApiVersion" not in details and details.get("GitCommit"):
        lines.append(_format_line("GitCommit", details["GitCommit"], 2))
    return "".join(lines)


def _format_server(server: dict[str, Any]) -> str:
    """Format the Server section; without `Components`, the server itself is one named Engine."""
    title = (server.get("Platform") or {}).get("Name") or ""
    text = f"\nServer: {title}".rstrip() + "\n"
    components = server.get("Components") or [
        {"Name": "Engine", "Version": server.get("Version", ""), "Details": server}
    ]
    for component in components:
        text += _format_component(
            component["Name"], component.get("Version", ""), component.get("Details") or {}
        )
    return text


def run_version(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Print the client's and the engine's versions as text, as JSON or with a template.

    If the engine request fails, prints the client's part and then raises Exit.
    """
    server: dict[str, Any] | None = None
    failure = ""
    try:
        server = context.client.get("/version")
    except SampanError as error:
        failure = error.message
    client = _describe_client(context, server)
    format_text = flags.get_text("format")
    versions = {"Client": client, "Server": server}
    if format_text == "json":
        context.out(encode(versions) + "\n")
    elif format_text:
        context.out(render_document(versions, format_text, name="version") + "\n")
    else:
        context.out(_format_client(client) + (_format_server(server) if server else ""))
    if failure:
        raise Exit(1, failure)


VERSION = Command(
    run_version,
    "[OPTIONS]",
    flags=(Flag("-f, --format string", "Format output: json, or a Go template"),),
)
