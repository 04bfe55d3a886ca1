"""AppArmor profiles of containers.

    requested            kernel with AppArmor          kernel without
    none                 docker-default                none
    none, privileged     unconfined                    none
    docker-default       docker-default                none, with a warning
    unconfined           unconfined                    none
    any other            that profile; the start       rejected, so that the user doesn't
                         fails if it isn't loaded      assume that it applies

docker-default is the API's name for the default profile. In the kernel it is sampan-default, so
that the engine can replace it after an upgrade without changing the profile of a dockerd. It is
loaded when a container needs it. If apparmor_parser is missing, containers that request no profile
run without one, and a warning is logged.

A loaded profile of either name that is defined in /etc/apparmor.d belongs to the administrator. It
is used as the default profile, and never replaced.
"""

import logging
import re
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from importlib import resources
from pathlib import Path

from sampan.errors import InvalidArgument
from sampan.lib.dependencies import APPARMOR_PARSER
from sampan.lib.log import fields

DEFAULT_PROFILE = "docker-default"
OWN_PROFILE = "sampan-default"
UNCONFINED = "unconfined"
_POLICY_DIRECTORY = Path("/etc/apparmor.d")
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


def prepare_profile(
    requested: str | None, *, privileged: bool, supported: bool, pid_namespace: str = ""
) -> str:
    """Return the profile's name in the kernel, "" for none; load the default profile if needed.

    Blocks. If loading fails, the result is "" unless the profile was explicitly requested.
    `pid_namespace` is /proc/PID/ns/pid if the container joins that namespace.
    """
    profile = choose_profile(requested, privileged=privileged, supported=supported)
    if profile not in {DEFAULT_PROFILE, OWN_PROFILE}:
        return profile
    if profile == DEFAULT_PROFILE and is_loaded(DEFAULT_PROFILE, _PROFILES_FILE):
        # Containers that were started by 0.3.0 or earlier have docker-default. It accepts only
        # itself as a peer, so `debug` and sidecars need the same profile.
        joins_older_container = DEFAULT_PROFILE in _list_owner_profiles(pid_namespace)
        if joins_older_container or _is_customized(DEFAULT_PROFILE):
            return DEFAULT_PROFILE
    is_available = is_loaded(OWN_PROFILE, _PROFILES_FILE) or _load_own_profile()
    return OWN_PROFILE if is_available or requested else ""


def refresh_profile() -> None:
    """Replace a loaded sampan-default with this version's, unless it is customized. Blocks."""
    if is_loaded(OWN_PROFILE, _PROFILES_FILE) and not _is_customized(OWN_PROFILE):
        _load_own_profile()


def _list_owner_profiles(namespace: str) -> list[str]:
    """Return the stacked profiles of the process in /proc/PID/ns/pid; [] for other values."""
    if not namespace.endswith("/ns/pid"):
        return []
    try:
        label = (Path(namespace).parents[1] / "attr/current").read_text()
    except (FileNotFoundError, ProcessLookupError):  # the runtime reports that it has exited
        return []
    return label.partition(" (")[0].split("//&")


def _is_customized(profile: str) -> bool:
    """Return whether a file in /etc/apparmor.d defines the profile."""
    header = re.compile(rf'^[ \t]*profile\s+"?{profile}["\s{{]', re.MULTILINE)
    for path in _POLICY_DIRECTORY.glob("*"):
        with suppress(IsADirectoryError, FileNotFoundError):
            if header.search(path.read_text(errors="replace")):
                return True
    return False


def _load_own_profile() -> bool:
    """Load or replace sampan-default with apparmor_parser(8); return whether that succeeded.

    A failure, including a missing parser, is logged as a warning.
    """
    parser = APPARMOR_PARSER.find()
    if not parser:
        _warn_not_loaded(APPARMOR_PARSER.hint())
        return False
    text = resources.files("sampan.runtime").joinpath("data/sampan-default.apparmor").read_bytes()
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
    log.info(fields("apparmor.loaded", profile=OWN_PROFILE))
    return True


def _warn_not_loaded(reason: str) -> None:
    """Log a warning that the default AppArmor profile couldn't be loaded."""
    log.warning(fields("apparmor.not_loaded", profile=OWN_PROFILE, why=reason))
