"""`info`: system-wide information about the engine."""

from sampan.cli.command import Command
from sampan.cli.context import Context
from sampan.cli.human import format_bool
from sampan.cli.main import get_version
from sampan.cli.output import render_document
from sampan.cli.type_hints import Any
from sampan.lib.jsontext import encode
from sampan.lib.text.flags import Flag, Flags
from sampan.lib.units import format_binary_size, format_human_duration

Info = dict[str, Any]


PLUGIN_KINDS = ("Volume", "Network", "Authorization", "Log")


def _format_line(label: str, value: object, indent: int = 1) -> str:
    return " " * indent + f"{label}: {value}".rstrip() + "\n"


def _format_set_fields(info: Info, *fields: tuple[str, str]) -> str:
    """Format a line for each (label, key) field that has a value in `info`."""
    return "".join(_format_line(label, info[key]) for label, key in fields if info.get(key))


def _format_counts(info: Info) -> str:
    """Format the numbers of containers, by state, and of images."""
    return (
        _format_line("Containers", info.get("Containers", 0))
        + _format_line("Running", info.get("ContainersRunning", 0), 2)
        + _format_line("Paused", info.get("ContainersPaused", 0), 2)
        + _format_line("Stopped", info.get("ContainersStopped", 0), 2)
        + _format_line("Images", info.get("Images", 0))
    )


def _format_drivers(info: Info) -> str:
    """Format the server version, storage, logging and cgroup drivers, plugins and CDI devices."""
    text = _format_set_fields(
        info, ("Server Version", "ServerVersion"), ("Storage Driver", "Driver")
    )
    for pair in info.get("DriverStatus") or ():
        text += _format_line(str(pair[0]), pair[1], 2)
    for pair in info.get("SystemStatus") or ():
        text += _format_line(str(pair[0]), pair[1])
    text += _format_set_fields(
        info,
        ("Logging Driver", "LoggingDriver"),
        ("Cgroup Driver", "CgroupDriver"),
        ("Cgroup Version", "CgroupVersion"),
    )
    plugins = info.get("Plugins") or {}
    text += " Plugins:\n"
    for kind in PLUGIN_KINDS:
        if names := plugins.get(kind):
            text += _format_line(kind, " ".join(names), 2)
    if info.get("CDISpecDirs"):
        text += " CDI spec directories:\n"
        text += "".join(f"  {directory}\n" for directory in info["CDISpecDirs"])
    if devices := info.get("DiscoveredDevices"):
        text += " Discovered Devices:\n"
        text += "".join(_format_line(device["Source"], device["ID"], 2) for device in devices)
    return text


def _format_swarm(info: Info) -> str:
    """Format the swarm state, and for a member its node details and manager addresses.

    A manager also gets the cluster's settings. A locked node shows only its state.
    """
    swarm = info.get("Swarm") or {}
    state = swarm.get("LocalNodeState", "")
    text = _format_line("Swarm", state)
    if state in {"", "inactive", "locked"}:
        return text
    text += _format_line("NodeID", swarm.get("NodeID", ""), 2)
    if swarm.get("Error"):
        text += _format_line("Error", swarm["Error"], 2)
    manager = bool(swarm.get("ControlAvailable"))
    text += _format_line("Is Manager", format_bool(manager), 2)
    if manager:
        text += _format_line("ClusterID", (swarm.get("Cluster") or {}).get("ID", ""), 2)
        text += _format_line("Managers", swarm.get("Managers", 0), 2)
        text += _format_line("Nodes", swarm.get("Nodes", 0), 2)
        text += _format_cluster(swarm.get("Cluster") or {})
    text += _format_line("Node Address", swarm.get("NodeAddr", ""), 2)
    managers = sorted(manager.get("Addr", "") for manager in swarm.get("RemoteManagers") or ())
    if managers:
        text += "  Manager Addresses:\n" + "".join(f"   {address}\n" for address in managers)
    return text


def _format_cluster(cluster: Info) -> str:
    """Format the swarm's address pool, orchestration, Raft, dispatcher, CA and lock settings."""

    spec = cluster.get("Spec") or {}
    orchestration = spec.get("Orchestration") or {}
    raft = spec.get("Raft") or {}
    heartbeat_ns = (spec.get("Dispatcher") or {}).get("HeartbeatPeriod", 0)
    ca_config = spec.get("CAConfig") or {}
    autolock = (spec.get("EncryptionConfig") or {}).get("AutoLockManagers")
    lines: list[tuple[str, object, int]] = [
        ("Default Address Pool", "  ".join(cluster.get("DefaultAddrPool") or ()), 2),
        ("SubnetSize", cluster.get("SubnetSize", 0), 2),
        ("Data Path Port", cluster.get("DataPathPort", 0), 2),
        ("Orchestration", "", 2),
        ("Task History Retention Limit", orchestration.get("TaskHistoryRetentionLimit", 0), 3),
        ("Raft", "", 2),
        ("Snapshot Interval", raft.get("SnapshotInterval", 0), 3),
        ("Number of Old Snapshots to Retain", raft.get("KeepOldSnapshots", 0), 3),
        ("Heartbeat Tick", raft.get("HeartbeatTick", 0), 3),
        ("Election Tick", raft.get("ElectionTick", 0), 3),
        ("Dispatcher", "", 2),
        ("Heartbeat Period", format_human_duration(heartbeat_ns / 1e9), 3),
        ("CA Configuration", "", 2),
        ("Expiry Duration", format_human_duration(ca_config.get("NodeCertExpiry", 0) / 1e9), 3),
        ("Force Rotate", ca_config.get("ForceRotate", 0), 3),
        ("Autolock Managers", format_bool(autolock), 2),
        ("Root Rotation In Progress", format_bool(cluster.get("RootRotationInProgress")), 2),
    ]
    return "".join(_format_line(label, value, indent) for label, value, indent in lines)


def _format_runtimes(info: Info) -> str:
    """Format the runtimes, the init binary and the component versions that are set."""
    text = ""
    if info.get("Runtimes"):
        text += _format_line("Runtimes", " ".join(sorted(info["Runtimes"])))
        text += _format_line("Default Runtime", info.get("DefaultRuntime", ""))
    text += _format_set_fields(info, ("Init Binary", "InitBinary"))
    for label, key in (
        ("containerd version", "ContainerdCommit"),
        ("runc version", "RuncCommit"),
        ("init version", "InitCommit"),
    ):
        if commit := (info.get(key) or {}).get("ID"):
            text += _format_line(label, commit)
    return text


def _format_security(info: Info) -> str:
    """Format each security option's name with its settings below it; "" if there are none."""
    options = info.get("SecurityOptions") or ()
    if not options:
        return ""
    text = " Security Options:\n"
    for option in options:
        pairs = [pair.partition("=") for pair in option.split(",")]
        names = [value for key, _, value in pairs if key == "name"]
        text += f"  {names[0] if names else option}\n"
        for key, _, value in pairs:
            if key == "profile":
                text += f"   Profile: {value}\n"
            elif key != "name":
                text += f"   {key}: {value}\n"
    return text


def _format_host(info: Info) -> str:
    """Format the host's lines of `info`: system, resources, debug state and proxies."""

    text = _format_set_fields(
        info,
        ("Kernel Version", "KernelVersion"),
        ("Operating System", "OperatingSystem"),
        ("OSType", "OSType"),
        ("Architecture", "Architecture"),
    )
    text += _format_line("CPUs", info.get("NCPU", 0))
    text += _format_line("Total Memory", format_binary_size(info.get("MemTotal", 0)))
    text += _format_set_fields(
        info, ("Name", "Name"), ("ID", "ID"), ("Docker Root Dir", "DockerRootDir")
    )
    text += _format_line("Debug Mode", format_bool(info.get("Debug")))
    if info.get("Debug"):
        text += _format_line("File Descriptors", info.get("NFd", 0), 2)
        text += _format_line("Goroutines", info.get("NGoroutines", 0), 2)
        text += _format_line("System Time", info.get("SystemTime", ""), 2)
        text += _format_line("EventsListeners", info.get("NEventsListener", 0), 2)
    return text + _format_set_fields(
        info, ("HTTP Proxy", "HttpProxy"), ("HTTPS Proxy", "HttpsProxy"), ("No Proxy", "NoProxy")
    )


def _format_registries(info: Info) -> str:
    """Format the last lines of `info`: labels, registries, features and address pools."""
    text = ""
    if info.get("Labels"):
        text += " Labels:\n" + "".join(f"  {label}\n" for label in info["Labels"])
    text += _format_line("Experimental", format_bool(info.get("ExperimentalBuild")))
    registry = info.get("RegistryConfig") or {}
    insecure = [
        name
        for name, entry in sorted((registry.get("IndexConfigs") or {}).items())
        if not entry.get("Secure", True)
    ]
    insecure += registry.get("InsecureRegistryCIDRs") or []
    if insecure:
        text += " Insecure Registries:\n" + "".join(f"  {name}\n" for name in insecure)
    if registry.get("Mirrors"):
        text += " Registry Mirrors:\n" + "".join(f"  {name}\n" for name in registry["Mirrors"])
    text += _format_line("Live Restore Enabled", format_bool(info.get("LiveRestoreEnabled")))
    if info.get("ProductLicense"):
        text += _format_line("Product License", info["ProductLicense"])
    pools = info.get("DefaultAddressPools") or ()
    if pools:
        text += " Default Address Pools:\n"
        text += "".join(f"   Base: {pool['Base']}, Size: {pool['Size']}\n" for pool in pools)
    return text


def format_server(info: Info) -> str:
    """Format the Server section of `info`."""
    return (
        _format_counts(info)
        + _format_drivers(info)
        + _format_swarm(info)
        + _format_runtimes(info)
        + _format_security(info)
        + _format_host(info)
        + _format_registries(info)
    )


def _describe_client(context: Context) -> dict[str, Any]:
    """Return the client's `Version`, `Context`, `Debug` and an empty `Plugins` list."""
    return {
        "Version": get_version(),
        "Context": context.context_name,
        "Debug": context.debug,
        "Plugins": [],
    }


def run_info(context: Context, flags: Flags, _arguments: list[str]) -> None:
    """Print client and engine information, then the engine's warnings to stderr.

    With --format, the document has the client under `ClientInfo`, and no warnings are printed.
    """
    info = context.client.get("/info")
    client = _describe_client(context)
    format_text = flags.get_text("format")
    if format_text == "json":
        context.out(encode({**info, "ClientInfo": client}) + "\n")
        return
    if format_text:
        context.out(render_document({**info, "ClientInfo": client}, format_text) + "\n")
        return
    context.out(
        "Client: Sampan\n"
        + _format_line("Version", f"   {client['Version']}")
        + _format_line("Context", f"   {client['Context']}")
        + _format_line("Debug Mode", format_bool(context.debug))
        + "\nServer:\n"
        + format_server(info)
        + "\n"
    )
    for warning in info.get("Warnings") or ():
        context.err(warning + "\n")


INFO = Command(
    run_info,
    "[OPTIONS]",
    flags=(Flag("-f, --format string", "Format output: json, or a Go template"),),
)
