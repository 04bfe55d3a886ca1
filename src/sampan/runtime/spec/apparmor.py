"""AppArmor profiles of containers.

    requested            kernel with AppArmor          kernel without
    none                 docker-default                none
    none, privileged     unconfined                    none
    docker-default       docker-default                none, with a warning
    unconfined           unconfined                    none
    any other            that profile; the start       rejected, so that the user doesn't
                         fails if it isn't loaded      assume that it applies

AppArmor support is fixed until a reboot, but the set of loaded profiles is not. docker-default is
loaded when a container needs it, unless Docker or an administrator has already loaded a version. If
apparmor_parser is missing, containers that request no profile run without one, and a warning is
logged.
"""

import logging
import subprocess
from collections.abc import Sequence
from importlib import resources
from pathlib import Path

from sampan.errors import InvalidArgument
from sampan.lib.dependencies import APPARMOR_PARSER
from sampan.lib.log import fields

DEFAULT_PROFILE = "docker-default"
UNCONFINED = "unconfined"
_ENABLED_FILE = Path("/sys/module/apparmor/parameters/enabled")
_PROFILES_FILE = Path("/sys/kernel/security/apparmor/profiles")
_LOAD_TIMEOUT_S = 30

log = logging.getLogger(__name__)


class AppArmorNotEnabled(InvalidArgument):
    def __init__(self, profile: str) -> None:
        super().__init__(
            f'AppArmor is not enabled on this host: profile "{profile}" can\'t be applied'
        )


def is_enabled(parameter: Path = _ENABLED_FILE, profiles: Path = _PROFILES_FILE) -> bool:
    """Return whether the kernel has AppArmor turned on and its file system mounted."""
    try:
        return parameter.read_text().startswith("Y") and profiles.parent.is_dir()
    except OSError:
        return False


def is_loaded(profile: str, profiles: Path = _PROFILES_FILE) -> bool:
    """Return whether the kernel has loaded the AppArmor profile."""
    try:
        lines = profiles.read_text().splitlines()
    except OSError:
        return False
    return any(line.rpartition(" (")[0] == profile for line in lines)  # "name (enforce)"


def check_profile(requested: str | None, *, supported: bool) -> Sequence[str]:
    """Return a warning if docker-default is requested without AppArmor support, else none.

    Without support, raises AppArmorNotEnabled for any other profile except `unconfined`.
    """
    if supported or requested in {None, "", UNCONFINED}:
        return ()
    if requested != DEFAULT_PROFILE:
        raise AppArmorNotEnabled(str(requested))
    return (f"AppArmor is not enabled on this host: {DEFAULT_PROFILE} has no effect",)


def choose_profile(requested: str | None, *, privileged: bool, supported: bool) -> str:
    """Return the container's profile as inspect shows it; "" without AppArmor support.

    The default is `unconfined` if privileged, and otherwise `docker-default`.
    """
    if not supported:
        return ""
    return requested or (UNCONFINED if privileged else DEFAULT_PROFILE)


def prepare_profile(requested: str | None, *, privileged: bool, supported: bool) -> str:
    """Return the runtime's profile, "" for none; load docker-default if needed.

    Blocks. If loading fails, the result is "" unless docker-default was explicitly requested.
    """
    profile = choose_profile(requested, privileged=privileged, supported=supported)
    return profile if profile != DEFAULT_PROFILE or _ensure_default_loaded() or requested else ""


def _ensure_default_loaded() -> bool:
    """Load docker-default with apparmor_parser(8) if it's missing; return whether it is loaded.

    A failure, including a missing parser, is logged as a warning.
    """
    if is_loaded(DEFAULT_PROFILE, _PROFILES_FILE):
        return True
    parser = APPARMOR_PARSER.find()
    if not parser:
        _warn_not_loaded(APPARMOR_PARSER.hint())
        return False
    text = resources.files("sampan.runtime").joinpath("data/docker-default.apparmor").read_bytes()
    try:
        subprocess.run(
            [parser, "--replace", "--skip-cache"],
            input=text,
            capture_output=True,
            timeout=_LOAD_TIMEOUT_S,
            check=True,
            env={"PATH": "/usr/sbin:/usr/bin:/sbin:/bin"},
        )
    except subprocess.CalledProcessError as error:
        _warn_not_loaded(error.stderr.decode(errors="replace").strip())
        return False
    except (OSError, subprocess.TimeoutExpired) as error:
        _warn_not_loaded(str(error))
        return False
    log.info(fields("apparmor.loaded", profile=DEFAULT_PROFILE))
    return True


def _warn_not_loaded(reason: str) -> None:
    """Log a warning that the default AppArmor profile couldn't be loaded."""
    log.warning(fields("apparmor.not_loaded", profile=DEFAULT_PROFILE, why=reason))
