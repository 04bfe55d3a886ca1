"""`setup`: check the host's requirements for an engine, a hub and a swarm.

    sampan setup                 run the checks; exit status 0 if an engine would run
    sampan setup --install       and install the packages that are missing (asks first)
    sampan setup --service       write the service's files, create the group, offer to enable it
    sampan setup --rootless      the same for a non-root user's engine, with a context
    sampan setup --from-docker   migrate from this host's Docker; --back reverts the migration

Each failed check states what the requirement is for and how to meet it.
"""

import os
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from sampan.cli.command import Command, Exit
from sampan.cli.context import Context
from sampan.cli.contexts import DOCKER_ENDPOINT, StoredContext
from sampan.cli.output import Listing
from sampan.cli.screen.line_width import wrap_words
from sampan.cli.terminal import get_size
from sampan.client.transport import DEFAULT_HOST
from sampan.lib import dependencies, xdg
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.text.textfile import decode_object
from sampan.setup import service
from sampan.setup.findings import Finding, FindingStatus, can_engine_run, list_dependencies
from sampan.setup.inspection import EngineLocations, inspect_host, inspect_rootless
from sampan.setup.service import InitSystem

DEFAULT_DATA_ROOT = "/var/lib/sampan"  # the daemon's defaults
DEFAULT_CONFIG_FILE = "/etc/sampan/daemon.json"
DEFAULT_BRIDGE = "sampan0"
ROOTLESS_CONTEXT = "sampan-rootless"  # name of the Docker context
COLUMNS: dict[str, Any] = {
    "Status": ("STATUS", lambda finding: str(finding.status)),
    "Name": ("NAME", lambda finding: finding.name),
    "For": ("FOR", lambda finding: finding.area),
    "Found": ("FOUND", lambda finding: finding.found),
    "Why": ("WHY", lambda finding: finding.why),
    "Remedy": ("REMEDY", lambda finding: finding.fix),
}
DEFAULT_COLUMNS = ("Status", "Name", "For", "Found", "Why")
_APT_LOCK_ERROR = "E: Could not get lock "
_APT_RETRY_INTERVAL_S = 2


def run_setup(context: Context, flags: Flags, _arguments: list[str]) -> int:
    """Check the host's requirements, or run the installation or migration selected by flags.

    A migration takes precedence over --rootless, and that over --service. --install checks again
    after it has installed packages. A check returns 0 if an engine can run on this host, otherwise
    1.
    """
    if flags.get_bool("from-docker") or flags.get_bool("back"):
        return _run_migration(context, flags)
    if flags.get_bool("rootless"):
        return _set_up_rootless(context, flags)
    if flags.get_bool("service"):
        return _install_service(context, yes=flags.get_bool("yes"))
    data_root = _choose_data_root(context, flags, DEFAULT_CONFIG_FILE, DEFAULT_DATA_ROOT)
    findings = _inspect_host(data_root)
    if flags.get_bool("install") and _install_packages(context, flags, findings):
        findings = _inspect_host(data_root)
    return 0 if _print_findings(context, flags, findings) else 1


def _choose_data_root(context: Context, flags: Flags, config_file: str, default: str) -> str:
    """Return the data root from --data-root, or else from daemon.json, or else `default`.

    An unreadable daemon.json causes a warning.
    """
    if flags.is_set("data-root"):
        return flags.get_text("data-root")
    try:
        settings = decode_object(Path(config_file).read_bytes())
    except FileNotFoundError:
        return default
    except (OSError, ValueError) as error:
        context.err(f"WARNING: cannot read data-root from {config_file}: {error}\n")
        return default
    return str(settings.get("data-root") or settings.get("graph") or default)  # its former name


def _print_findings(context: Context, flags: Flags, findings: Sequence[Finding]) -> bool:
    """Print the findings, with advice for the default table; return whether an engine can run.

    Without --format, a terminal that is too narrow for the table gets a list.
    """
    format_text = flags.get_text("format")
    text = Listing("setup.finding", COLUMNS, DEFAULT_COLUMNS).render(findings, format_text)
    if not format_text and 0 < get_size(1)[1] < max(map(len, text.splitlines())):
        text = _format_list(findings)
    context.out(text)
    if format_text in {"", "table"}:
        context.out(_format_advice(findings))
    return can_engine_run(findings)


def _format_list(findings: Sequence[Finding]) -> str:
    """Format the names of the passed checks, then each other finding with its purpose."""
    indent = " " * 10
    passed = [finding.name for finding in findings if finding.status is FindingStatus.OK]
    lines = [f"{FindingStatus.OK:10}{', '.join(passed)}"] if passed else []
    for finding in findings:
        if finding.status is not FindingStatus.OK:
            lines.append(f"{finding.status:10}{finding.name}: {finding.found}")
            lines.append(f"{indent}({finding.why})")
    return "".join(f"{_wrap_line(line, indent)}\n" for line in lines)


def _wrap_line(line: str, indent: str = "") -> str:
    """Wrap the line between words if the output is a terminal; `indent` starts further lines."""
    columns = get_size(1)[1]
    return "\n".join(wrap_words(line, columns, indent)) if columns else line


def _set_up_rootless(context: Context, flags: Flags) -> int:
    """Check the rootless requirements, then write a Docker context and a systemd user service.

    The service is skipped if systemd is not running for the user, and enabled only after
    confirmation or with --yes. Returns 1 if an engine cannot run. Raises Exit if run as root.
    """

    if not os.geteuid():
        raise Exit(1, "setup --rootless must be run as the non-root user who will own the engine")
    environment = context.environment
    default_root = f"{xdg.find_base_directory('DATA', environment)}/sampan"
    config_file = f"{xdg.find_base_directory('CONFIG', environment)}/sampan/daemon.json"
    data_root = _choose_data_root(context, flags, config_file, default_root)
    if not _print_findings(
        context, flags, inspect_rootless(Path(data_root), dependencies.find_package_manager())
    ):
        return 1
    docker_context = StoredContext(context.directory, ROOTLESS_CONTEXT)
    docker_context.values["Metadata"]["Description"] = "Rootless Sampan"
    host = f"unix://{xdg.find_user_socket(environment)}"
    docker_context.values["Endpoints"][DOCKER_ENDPOINT] = {"Host": host, "SkipTLSVerify": False}
    docker_context.write()
    context.println(f"\nfor the docker CLI: docker context use {ROOTLESS_CONTEXT}")
    context.println(f"for other clients:  export DOCKER_HOST={host}")
    if not Path(xdg.find_runtime_directory(environment), "systemd").is_dir():
        context.println(
            "systemd is not running for this user; start the engine with: "
            "sampan daemon --rootless --detach"
        )
        return 0
    command = service.find_own_command(sys.argv[0], sys.executable)
    directory = Path(xdg.find_base_directory("CONFIG", environment))
    for path in service.write_service_files(service.USER_SYSTEMD, command, directory):
        context.println(f"wrote {path}")
    if _enable_service(context, service.USER_SYSTEMD, yes=flags.get_bool("yes")):
        context.println(
            "the engine runs while you are logged in; to start it at boot: loginctl enable-linger"
        )
    return 0


def _run_migration(context: Context, flags: Flags) -> int:
    """Migrate from Docker to this engine, or back with `--back`; this needs root."""
    from sampan.cli.commands import setup_docker

    _require_root("--back" if flags.get_bool("back") else "--from-docker")
    if flags.get_bool("back"):
        return setup_docker.migrate_back_to_docker(context, flags)
    return setup_docker.migrate_from_docker(context, flags)


def _inspect_host(data_root: str) -> list[Finding]:
    """Inspect this machine for what an engine, a hub and a swarm need."""

    return inspect_host(
        EngineLocations(Path(data_root), DEFAULT_HOST, DEFAULT_BRIDGE),
        dependencies.find_package_manager(),
    )


def _format_advice(findings: Sequence[Finding]) -> str:
    """Return the text below the table: a summary, the remedies and the install commands.

    Findings that a package fixes appear only in the install commands, one for missing and one for
    optional packages. Remedies are not wrapped, so that their commands can be copied.
    """

    lines = ["", _wrap_line(_format_summary(findings))]
    for status in (FindingStatus.MISSING, FindingStatus.UNKNOWN, FindingStatus.OPTIONAL):
        lines += [
            f"  {finding.name} ({status}): {finding.fix}"
            for finding in findings
            if finding.status is status and finding.fix and finding.dependency is None
        ]
    for status in (FindingStatus.MISSING, FindingStatus.OPTIONAL):
        if command := _make_install_command(findings, status):
            lines += ["", f"To install the {status} packages:", f"  {' '.join(command)}"]
    return "\n".join(lines) + "\n"


def _format_summary(findings: Sequence[Finding]) -> str:
    """Return a summary: an engine can run, or which checks failed or were inconclusive."""
    if can_engine_run(findings):
        return "This machine can run an engine."
    if missing := [finding.name for finding in findings if finding.status is FindingStatus.MISSING]:
        return f"This machine cannot run an engine. These checks failed: {', '.join(missing)}."
    unknown = [finding.name for finding in findings if finding.status is FindingStatus.UNKNOWN]
    return (
        "Cannot determine whether this machine can run an engine. These checks were inconclusive: "
        f"{', '.join(unknown)}."
    )


def _make_install_command(findings: Sequence[Finding], *statuses: FindingStatus) -> list[str]:
    """Return the command that installs packages for the findings with these statuses."""

    return dependencies.make_install_command(
        list_dependencies(findings, *statuses), dependencies.find_package_manager()
    )


def _install_packages(context: Context, flags: Flags, findings: Sequence[Finding]) -> bool:
    """Install the missing packages if the user agrees, and return whether any was installed.

    --all includes optional packages. If there is something to install, raises Exit unless run as
    root, or if the package manager fails.
    """

    statuses = [FindingStatus.MISSING, *([FindingStatus.OPTIONAL] if flags.get_bool("all") else [])]
    command = _make_install_command(findings, *statuses)
    if not command:
        _print_nothing_to_install(context, list_dependencies(findings, *statuses))
        return False
    _require_root("--install")
    if not flags.get_bool("yes") and not context.confirm(f"This will run: {' '.join(command)}"):
        return False
    _run_package_manager(command)
    return True


def _print_nothing_to_install(
    context: Context, requirements: Sequence[dependencies.HostDependency]
) -> None:
    """Print why nothing is installed: no package is missing, or none is known."""
    names = ", ".join(requirement.name for requirement in requirements)
    context.err(
        f"No package of this distribution is known for: {names}\n"
        if names
        else "No package is missing.\n"
    )


def _require_root(flag: str) -> None:
    """Raise Exit, naming `flag`, unless the effective user is root."""
    if os.geteuid():
        raise Exit(1, f"setup {flag} needs root privileges")


def _run_package_manager(command: list[str]) -> None:
    """Run the package manager's command on the user's terminal. Raises Exit if it fails.

    `apt-get` is preceded by `apt-get update`. All output goes to stderr.
    """

    steps = [["apt-get", "update", "-qq"], command] if command[0] == "apt-get" else [command]
    for step in steps:
        sys.stdout.flush()
        if step[0] == "apt-get":
            status = _run_apt(step)
        else:
            status = subprocess.run(step, check=False, stdout=sys.stderr).returncode
        if status:
            raise Exit(1, f"{' '.join(step)}: exit status {status}")


def _run_apt(command: list[str]) -> int:
    """Run apt-get and return its exit status, waiting while another process holds an apt lock."""
    # DPkg::Lock::Timeout would not cover the locks of the package lists and of the download cache.
    # apt has one exit status for all errors, so its untranslated message has to tell them apart.
    announced = ""
    while True:
        result = subprocess.run(
            command,
            check=False,
            stdout=sys.stderr,
            stderr=subprocess.PIPE,
            errors="replace",
            env=os.environ | {"LANGUAGE": "C"},
        )
        lock = result.stderr.partition(_APT_LOCK_ERROR)[2].partition("\n")[0]
        if not result.returncode or not lock:
            sys.stderr.write(result.stderr)
            return result.returncode
        if lock != announced:
            sys.stderr.write(f"Waiting for apt's lock {lock}\n")
            announced = lock
        time.sleep(_APT_RETRY_INTERVAL_S)


def _install_service(context: Context, *, yes: bool) -> int:
    """Create the socket group, write the service files, and offer to enable the service.

    `yes` skips the prompt. If the init system is not running, only prints the commands. Returns 0.
    Raises Exit unless run as root.
    """

    init, is_init_running = service.detect_init()
    _require_root("--service")
    command = service.find_own_command(sys.argv[0], sys.executable)
    if service.ensure_group():
        context.println(f"created the group {service.GROUP}: its members may use the socket")
    for path in service.write_service_files(init, command):
        context.println(f"wrote {path}")
    if not is_init_running:
        context.println(
            f"{init.name} is not running here. On a system where it is, "
            f"run:{_format_enable_commands(init)}"
        )
        return 0
    if _enable_service(context, init, yes=yes):
        context.println(
            "the engine is enabled and running; for docker and other clients:\n"
            f"  export DOCKER_HOST={DEFAULT_HOST}"
        )
    return 0


def _enable_service(context: Context, init: InitSystem, *, yes: bool) -> bool:
    """Enable and start the written service if the user agrees; return whether that was done.

    The init system is reloaded first in any case. If the user declines, prints how to enable it
    later.
    """

    if init.reload_command:
        service.run_command(init.reload_command)
    if not yes and not context.confirm(f"This will run:{_format_enable_commands(init)}"):
        context.println(f"To enable it later:{_format_enable_commands(init)}")
        return False
    for step in init.enable_commands:
        service.run_command(step)
    return True


def _format_enable_commands(init: InitSystem) -> str:
    """Format the commands that enable the engine's service, one on each line."""
    return "".join(f"\n  {' '.join(step)}" for step in init.enable_commands)


SETUP = Command(
    run_setup,
    "[OPTIONS]",
    description="Check what this machine needs to run an engine, a hub and a swarm.\n"
    "Exit status 0 if this machine can run an engine",
    flags=(
        Flag("-a, --all", "With --install: also install optional packages"),
        Flag("--back", "Move everything that came from Docker back to dockerd"),
        Flag(
            "--data-root string",
            "Where the engine would keep its state\n"
            f"(default: from daemon.json, or {DEFAULT_DATA_ROOT})",
        ),
        Flag(
            "--docker-host string",
            "With --from-docker and --back: dockerd's socket",
            default="unix:///run/docker.sock",
        ),
        Flag(
            "--format string",
            "Format output using a custom template:\n"
            "'table':            Print output in table format with column headers (default)\n"
            "'table TEMPLATE':   Print output in table format using the given Go template\n"
            "'json':             Print in JSON format\n"
            "'TEMPLATE':         Print output using the given Go template",
        ),
        Flag(
            "--from-docker",
            "Migrate from this machine's Docker: images,\n"
            "volumes, networks, containers and settings",
        ),
        Flag("--install", "Install the packages that are missing"),
        Flag("--rootless", "Set up a rootless engine for the current user"),
        Flag("--service", "Install the engine as a systemd or OpenRC service"),
        Flag("-y, --yes", "Don't ask before installing or enabling"),
    ),
)
