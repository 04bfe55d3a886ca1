"""Checks a new container's settings against the runtime and the log drivers."""

from collections.abc import Sequence

from sampan.engine.containers.spec.seccomp_choice import BUILTIN, UNCONFINED
from sampan.engine.containers.spec.user_namespace import NO_REMAPPING, Remapping
from sampan.lib.dataclass import dataclass
from sampan.logs import drivers
from sampan.runtime.runtimes import Runtimes
from sampan.runtime.spec import apparmor, limits, security_options
from sampan.runtime.spec.facts import HostLimits
from sampan.runtime.spec.seccomp import check_profile
from sampan.wire.containers import HostSettings


@dataclass(slots=True, kw_only=True, eq=False, repr=False)
class RuntimeChecks:
    facts: HostLimits
    runtimes: Runtimes
    remapping: Remapping = NO_REMAPPING

    def check(self, host: HostSettings) -> Sequence[str]:
        """Check runtime, security options, log driver and limits; return warnings."""
        self.runtimes.get(host.Runtime)
        security_options.check(host.SecurityOpt)
        self.remapping.check(host)
        seccomp = security_options.find(host.SecurityOpt, "seccomp")
        if seccomp and seccomp not in {UNCONFINED, BUILTIN}:
            check_profile(seccomp)
        drivers.check(host.LogConfig.Type, host.LogConfig.Config or {})
        profile = security_options.find(host.SecurityOpt, "apparmor")
        warnings = apparmor.check(profile, supported=self.facts.apparmor)
        return [*warnings, *limits.check(host, self.facts)]
