"""Chooses a container's seccomp profile; recently used profiles are cached in compiled form.

`--security-opt seccomp=` may say `unconfined`, `builtin`, or be the profile's text (the CLI sends
the file's content). Privileged containers have no profile unless they request one. Thread-safe:
concurrent requests compute a profile only once.
"""

from collections.abc import Mapping, Sequence
from functools import lru_cache
from threading import Lock
from typing import Any

from sampan.runtime.spec import security_options
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.seccomp import (
    MAX_CACHED_PROFILES,
    SeccompPrograms,
    load_default_profile,
    parse_profile,
    resolve_profile,
)
from sampan.wire.containers import HostSettings

UNCONFINED = "unconfined"
BUILTIN = "builtin"


class SeccompResolver:
    def __init__(self, *, host_limits: HostLimits, programs: SeccompPrograms) -> None:
        self._host_limits = host_limits
        self._programs = programs
        self._lock = Lock()
        self._compute_cached = lru_cache(MAX_CACHED_PROFILES)(self._compute)

    def resolve_profile(
        self, host: HostSettings, capabilities: Sequence[str]
    ) -> tuple[dict[str, Any] | None, Mapping[str, str]]:
        """Return the OCI seccomp profile, and annotations with its compiled form for crun.

        Returns (None, {}) for an unconfined container.
        """
        text = security_options.find_value(host.SecurityOpt, "seccomp")
        text = text or (UNCONFINED if host.Privileged else BUILTIN)
        if text == UNCONFINED:
            return None, {}
        with self._lock:
            return self._compute_cached(text, tuple(capabilities))

    def _compute(
        self, text: str, capabilities: tuple[str, ...]
    ) -> tuple[dict[str, Any], Mapping[str, str]]:
        """Resolve a seccomp profile for the capabilities; return it with its annotations."""
        profile = resolve_profile(
            load_default_profile() if text == BUILTIN else parse_profile(text),
            machine=self._host_limits.machine,
            capabilities=capabilities,
            kernel=self._host_limits.kernel,
        )
        return profile, self._programs.build_annotations(profile)
