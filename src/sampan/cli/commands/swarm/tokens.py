"""`swarm join-token` and `unlock-key`, and the instructions that other subcommands also print."""

from sampan.cli.command import PROGRAM, Command, Exit
from sampan.cli.context import Context
from sampan.cli.type_hints import Any
from sampan.client.api import Client
from sampan.client.exchange import quote
from sampan.lib.text.flags import Flag, Flags

ROLES = ("worker", "manager")
ROTATABLE_KEYS = ("WorkerToken", "ManagerToken", "ManagerUnlockKey")


def format_join_command(client: Client, node_id: str, role: str) -> str:
    """Return the instructions for adding a node, or "" if this node is not a manager."""
    node = client.get(f"/nodes/{quote(node_id)}")
    tokens = client.get("/swarm")["JoinTokens"]
    manager = node.get("ManagerStatus")
    if not manager:
        return ""
    token = tokens[role.capitalize()]
    return (
        f"To add a {role} to this swarm, run the following command:\n\n"
        f"    {PROGRAM} swarm join --token {token} {manager.get('Addr', '')}\n\n"
    )


def format_unlock_notice(key: str) -> str:
    return (
        f"To unlock a swarm manager after it restarts, run the `{PROGRAM} swarm unlock`\n"
        f"command and provide the following key:\n\n    {key}\n\n"
        "Remember to store this key in a password manager, since without it you\n"
        "will not be able to restart the manager.\n"
    )


def update_swarm(client: Client, swarm: dict[str, Any], rotate: str = "") -> None:
    """Submit the swarm's spec; `rotate` optionally names one of `ROTATABLE_KEYS` to rotate."""
    query = [(f"rotate{name}", str(name == rotate).lower()) for name in ROTATABLE_KEYS]
    query.append(("version", str(swarm["Version"]["Index"])))
    client.post("/swarm/update", query, swarm["Spec"])


def run_swarm_join_token(context: Context, flags: Flags, args: list[str]) -> None:
    """Print a role's join command, or with --quiet its token; --rotate replaces it first.

    Raises Exit for an unknown role.
    """
    role = args[0]
    client = context.client
    if role not in ROLES:
        raise Exit(1, f"unknown role {role}")
    if flags.get_bool("rotate"):
        update_swarm(client, client.get("/swarm"), f"{role.capitalize()}Token")
        if not flags.get_bool("quiet"):
            context.out(f"Successfully rotated {role} join token.\n\n")
    if flags.get_bool("quiet"):
        tokens = client.get("/swarm")["JoinTokens"]
        context.println(tokens[role.capitalize()])
        return
    node = client.get("/info")["Swarm"]["NodeID"]
    context.out(format_join_command(client, node, role))


def run_swarm_unlock_key(context: Context, flags: Flags, _args: list[str]) -> None:
    """Print the unlock key, with instructions unless --quiet; --rotate replaces it first.

    Raises Exit if there is no key, or for --rotate without autolock.
    """
    client = context.client
    if flags.get_bool("rotate"):
        swarm = client.get("/swarm")
        if not swarm["Spec"]["EncryptionConfig"]["AutoLockManagers"]:
            raise Exit(1, "cannot rotate because autolock is not turned on")
        update_swarm(client, swarm, "ManagerUnlockKey")
        if not flags.get_bool("quiet"):
            context.out("Successfully rotated manager unlock key.\n\n")
    key = client.get("/swarm/unlockkey")["UnlockKey"]
    if not key:
        raise Exit(1, "no unlock key is set")
    context.out(key + "\n" if flags.get_bool("quiet") else format_unlock_notice(key))


_QUIET_FLAG = Flag("-q, --quiet", "Only display token")
JOIN_TOKEN = Command(
    run_swarm_join_token,
    "[OPTIONS] (worker|manager)",
    flags=(_QUIET_FLAG, Flag("--rotate", "Rotate join token")),
)
UNLOCK_KEY = Command(
    run_swarm_unlock_key,
    "[OPTIONS]",
    flags=(_QUIET_FLAG, Flag("--rotate", "Rotate unlock key")),
)
