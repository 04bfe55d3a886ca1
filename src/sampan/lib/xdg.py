"""The directories of a rootless engine, by the XDG base directory specification.

The CLI loads this module, so it imports only `os`.
"""

from __future__ import annotations

import os

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping

_DEFAULTS = {"CONFIG": ".config", "DATA": ".local/share", "STATE": ".local/state"}


def find_base_directory(kind: str, environment: Mapping[str, str]) -> str:
    """Return $XDG_<kind>_HOME for CONFIG, DATA or STATE, or its default in the home directory."""
    home = environment.get("HOME") or os.path.expanduser("~")  # noqa: PTH111 - no pathlib here
    return environment.get(f"XDG_{kind}_HOME") or f"{home}/{_DEFAULTS[kind]}"


def find_runtime_directory(environment: Mapping[str, str]) -> str:
    """Return the directory for the socket and exec root.

    It is $XDG_RUNTIME_DIR or /run/user/UID, whichever is writable first, or else `sampan` in the
    state directory.
    """
    for directory in (environment.get("XDG_RUNTIME_DIR", ""), f"/run/user/{os.geteuid()}"):
        if os.access(directory, os.W_OK):  # after `su`, XDG_RUNTIME_DIR may be another user's
            return directory
    return f"{find_base_directory('STATE', environment)}/sampan"


def find_user_socket(environment: Mapping[str, str]) -> str:
    """Return the path of `sampan.sock` in the user's runtime directory."""
    return f"{find_runtime_directory(environment)}/sampan.sock"
