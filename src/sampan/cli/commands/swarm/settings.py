"""`swarm update` and `swarm ca`."""

import time

from sampan.cli.command import Command, Exit
from sampan.cli.commands.swarm.settings_flags import (
    SETTINGS_FLAGS,
    apply_settings,
    parse_external_ca,
)
from sampan.cli.commands.swarm.tokens import format_unlock_notice, update_swarm
from sampan.cli.context import Context
from sampan.client.api import Client
from sampan.lib.text.flags import Flag, Flags

POLL_INTERVAL_S = 0.2


def run_swarm_update(context: Context, flags: Flags, _args: list[str]) -> None:
    """Update the swarm's settings; print the unlock key if this turns autolock on.

    Raises Exit if no flag is given.
    """
    if not any(flags.is_set(flag.name) for flag in UPDATE.flags):
        raise Exit(1, "you must provide one or more flags when using this command")
    client = context.client
    swarm = client.get("/swarm")
    spec = swarm["Spec"]
    was_locked = spec["EncryptionConfig"]["AutoLockManagers"]
    apply_settings(spec, flags)
    update_swarm(client, swarm)
    context.println("Swarm updated.")
    if flags.get_bool("autolock") and not was_locked:
        context.out(format_unlock_notice(client.get("/swarm/unlockkey")["UnlockKey"]))


def run_swarm_ca(context: Context, flags: Flags, _args: list[str]) -> None:
    """Print the root CA certificate, after rotating it if --rotate is set.

    With --detach, starts the rotation and returns without printing. Raises Exit for CA flags
    without --rotate, for --ca-key without --ca-cert, or if the swarm reports no CA.
    """
    client = context.client
    swarm = client.get("/swarm")
    if not flags.get_bool("rotate"):
        for name in ("ca-cert", "ca-key", "cert-expiry", "external-ca"):
            if flags.is_set(name):
                raise Exit(1, f"`--{name}` flag requires the `--rotate` flag to update the CA")
        root = (swarm.get("TLSInfo") or {}).get("TrustRoot", "")
        if not root:
            raise Exit(1, "No CA information available")
        context.out(root)
        return
    if flags.is_set("ca-key") and not flags.is_set("ca-cert"):
        raise Exit(1, "the --ca-key flag requires the --ca-cert flag")
    spec = swarm["Spec"]
    apply_settings(spec, flags)
    config = spec["CAConfig"]
    config["ForceRotate"] = config.get("ForceRotate", 0) + 1
    config["SigningCACert"] = flags.get_text("ca-cert")
    config["SigningCAKey"] = flags.get_text("ca-key")
    update_swarm(client, swarm)
    if flags.get_bool("detach"):
        return
    context.out(_wait_for_rotation(client))


def _wait_for_rotation(client: Client) -> str:
    """Poll without a timeout until the CA rotation ends, and return the new root certificate."""
    while True:
        swarm = client.get("/swarm")
        if not swarm.get("RootRotationInProgress"):
            return str(swarm["TLSInfo"]["TrustRoot"])
        time.sleep(POLL_INTERVAL_S)


def _read_pem(path: str) -> str:
    """Return the ASCII text of a file. Raises ValueError if it cannot be read."""
    from pathlib import Path

    try:
        return Path(path).read_text(encoding="ascii")
    except (OSError, UnicodeDecodeError) as error:
        raise ValueError(str(error)) from error


UPDATE = Command(
    run_swarm_update,
    "[OPTIONS]",
    flags=(*SETTINGS_FLAGS, Flag("--autolock", "Change manager autolocking setting")),
)
CA = Command(
    run_swarm_ca,
    "[OPTIONS]",
    flags=(
        Flag("--ca-cert pem-file", "File with the new cluster's CA certificate", check=_read_pem),
        Flag("--ca-key pem-file", "File with the new cluster's CA key", check=_read_pem),
        Flag("--cert-expiry duration", "Validity period for node certificates"),
        Flag("-d, --detach", "Exit immediately instead of waiting for the rotation"),
        Flag("--external-ca external-ca", "Certificate signing endpoints", check=parse_external_ca),
        Flag("-q, --quiet", "Suppress progress output"),
        Flag("--rotate", "Rotate the swarm CA"),
    ),
)
