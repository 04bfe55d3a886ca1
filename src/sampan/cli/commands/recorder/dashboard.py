"""`sampan dashboard`: serve the web dashboard until interrupted."""

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.lib.text.flags import Flag, Flags


def _list_engine_options(context: Context) -> list[str]:
    """Return the options with which a copied command reaches this engine from another terminal.

    These are `-H ADDRESS` or `--context NAME` if a flag or environment variable selected the
    engine, else none.
    """
    if context.host or (context.environment.get("DOCKER_HOST") and not context.context_flag):
        return ["-H", context.default_address]
    has_context = context.context_flag or context.environment.get("DOCKER_CONTEXT")
    return ["--context", context.context_name] if has_context else []


def run_dashboard(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Serve the dashboard at --listen until interrupted.

    Raises Exit for an invalid address, or if the [dashboard] extra is not installed.
    """
    host, _, port = (address := flags.get_text("listen")).rpartition(":")
    if not (host and port.isdecimal() and int(port) < 65536):
        raise Exit(1, f"invalid address {address!r}: expected HOST:PORT, such as 127.0.0.1:9400")
    try:
        from sampan.dashboard.main import serve
    except ModuleNotFoundError as error:
        advice = "reinstall Sampan with the [dashboard] extra"
        raise Exit(1, f"the dashboard needs Jinja2 ({error.name} is missing); {advice}") from error
    serve(context.client, host.strip("[]"), int(port), _list_engine_options(context))


DASHBOARD = Command(
    run_dashboard,
    "[OPTIONS]",
    flags=(Flag("--listen string", "Address to serve on", default="127.0.0.1:9400"),),
    description="Show status, metrics, logs and backups in a read-only web dashboard.\n"
    "Anyone with the printed URL can read all logs until this command exits.",
)
