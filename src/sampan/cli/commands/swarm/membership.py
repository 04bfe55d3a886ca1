"""`swarm init`, `join`, `leave` and `unlock`: manage this node's swarm membership."""

import sys

from sampan.cli.command import PROGRAM, Command, Exit
from sampan.cli.commands.swarm.settings_flags import SETTINGS_FLAGS, apply_settings
from sampan.cli.commands.swarm.tokens import format_join_command, format_unlock_notice
from sampan.cli.context import Context
from sampan.cli.type_hints import Any
from sampan.lib.text.flags import Flag, Flags

DEFAULT_LISTEN_ADDRESS = "0.0.0.0:2377"
AVAILABILITIES = ("active", "pause", "drain")


def _check_availability(text: str) -> str:
    """Return the text if it is active, pause or drain; otherwise raise ValueError."""
    if text not in AVAILABILITIES:
        raise ValueError(
            f'invalid availability "{text}", only "active", "pause" and "drain" are supported'
        )
    return text


def add_default_port(text: str) -> str:
    """Return host[:port] with the port 2377 if it has none.

    An IPv6 address without brackets never counts as having a port. Raises ValueError for a port
    that is not a number.
    """
    host, colon, port = text.rpartition(":")
    if text.startswith("[") and text.endswith("]"):
        return f"{text}:2377"
    if not colon or (":" in host and not host.startswith("[")):
        return f"{text}:2377"
    if not port.isdecimal():
        raise ValueError(f"invalid listen address {text}")
    return text


_COMMON_FLAGS = (
    Flag("--advertise-addr string", 'Advertised address (format: "<ip|interface>[:port]")'),
    Flag(
        "--availability string",
        'Availability of the node ("active", "pause", "drain")',
        shown_default="active",
        check=_check_availability,
    ),
    Flag("--data-path-addr string", "Address or interface to use for data path traffic"),
    Flag(
        "--listen-addr node-addr",
        'Listen address (format: "<ip|interface>[:port]")',
        default=DEFAULT_LISTEN_ADDRESS,
        check=add_default_port,
    ),
)


def run_swarm_init(context: Context, flags: Flags, _args: list[str]) -> None:
    """Create a swarm and print how to join it; with --autolock, also print the unlock key."""
    spec: dict[str, Any] = {
        "Labels": None,
        "Orchestration": {},
        "Raft": {"ElectionTick": 0, "HeartbeatTick": 0},
        "Dispatcher": {},
        "CAConfig": {},
        "TaskDefaults": {},
        "EncryptionConfig": {"AutoLockManagers": False},
    }
    apply_settings(spec, flags)
    body = {
        "ListenAddr": flags.get_text("listen-addr"),
        "AdvertiseAddr": flags.get_text("advertise-addr"),
        "DataPathAddr": flags.get_text("data-path-addr"),
        "DataPathPort": flags.get_int("data-path-port"),
        "ForceNewCluster": flags.get_bool("force-new-cluster"),
        "Spec": spec,
        "AutoLockManagers": flags.get_bool("autolock"),
        "Availability": flags.get_text("availability"),
        "DefaultAddrPool": flags.get_list("default-addr-pool"),
        "SubnetSize": flags.get_int("default-addr-pool-mask-length"),
    }
    client = context.client
    node = client.post("/swarm/init", body=body)
    context.println(f"Swarm initialized: current node ({node}) is now a manager.\n")
    context.out(format_join_command(client, node, "worker"))
    context.out(
        f"To add a manager to this swarm, run '{PROGRAM} swarm join-token manager' and follow "
        "the instructions.\n\n"
    )
    if flags.get_bool("autolock"):
        context.out(format_unlock_notice(client.get("/swarm/unlockkey")["UnlockKey"]))


def run_swarm_join(context: Context, flags: Flags, args: list[str]) -> None:
    """Join the swarm at the given address, and print this node's role."""
    body = {
        "ListenAddr": flags.get_text("listen-addr"),
        "AdvertiseAddr": flags.get_text("advertise-addr"),
        "DataPathAddr": flags.get_text("data-path-addr"),
        "RemoteAddrs": args,
        "JoinToken": flags.get_text("token"),
        "Availability": flags.get_text("availability"),
    }
    context.client.post("/swarm/join", body=body)
    swarm = context.client.get("/info").get("Swarm") or {}
    role = "manager" if swarm.get("ControlAvailable") else "worker"
    context.println(f"This node joined a swarm as a {role}.")


def run_swarm_leave(context: Context, flags: Flags, _args: list[str]) -> None:
    """Make this node leave the swarm, passing --force on, and print a confirmation."""
    context.client.post("/swarm/leave", [("force", "1")] if flags.get_bool("force") else [])
    context.println("Node left the swarm.")


def run_swarm_unlock(context: Context, _flags: Flags, _args: list[str]) -> None:
    """Unlock this manager with a key from a hidden prompt, or from the first line of stdin.

    Raises Exit if the node is not in a swarm, or is not locked.
    """
    state = (context.client.get("/info").get("Swarm") or {}).get("LocalNodeState", "")
    if state == "inactive":
        raise Exit(1, "Error: This node is not part of a swarm")
    if state != "locked":
        raise Exit(1, "Error: swarm is not locked")
    if sys.stdin.isatty():
        from getpass import getpass

        key = getpass("Enter unlock key: ")
    else:
        key = sys.stdin.readline().strip()
    context.client.post("/swarm/unlock", body={"UnlockKey": key})


INIT = Command(
    run_swarm_init,
    "[OPTIONS]",
    flags=(
        *_COMMON_FLAGS,
        *SETTINGS_FLAGS,
        Flag("--autolock", "Enable manager autolocking"),
        Flag("--data-path-port uint32", "Port number to use for data path traffic"),
        Flag("--default-addr-pool ipNetSlice", "Default address pool in CIDR format"),
        Flag(
            "--default-addr-pool-mask-length uint32",
            "Default address pool subnet mask length",
            default=24,
        ),
        Flag("--force-new-cluster", "Force create a new cluster from current state"),
    ),
)
JOIN = Command(
    run_swarm_join,
    "[OPTIONS] HOST:PORT",
    flags=(*_COMMON_FLAGS, Flag("--token string", "Token for entry into the swarm")),
)
LEAVE = Command(
    run_swarm_leave,
    "[OPTIONS]",
    flags=(Flag("-f, --force", "Force this node to leave the swarm, ignoring warnings"),),
)
UNLOCK = Command(run_swarm_unlock, "")
