import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from sampan.engine.containers.spec.seccomp_resolver import SeccompResolver
from sampan.runtime.spec.host_limits import HostLimits
from sampan.runtime.spec.seccomp import MAX_CACHED_PROFILES, SeccompPrograms
from sampan.wire.containers import HostSettings

RULE = {"names": ["mkdir"], "action": "SCMP_ACT_ERRNO"}
OWN = json.dumps({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [RULE]})


@pytest.mark.parametrize(
    ("option", "privileged", "default_action"),
    [
        (None, False, "SCMP_ACT_ERRNO"),
        (None, True, None),
        ("builtin", True, "SCMP_ACT_ERRNO"),
        ("unconfined", False, None),
        ("unconfined", True, None),
        (OWN, False, "SCMP_ACT_ALLOW"),
        (OWN, True, "SCMP_ACT_ALLOW"),
    ],
    ids=str,
)
def test_a_requested_profile_is_used(option, privileged, default_action):
    choice = SeccompResolver(host_limits=HostLimits(), programs=SeccompPrograms())
    options = None if option is None else [f"seccomp={option}"]
    profile, _ = choice.resolve_profile(
        HostSettings(SecurityOpt=options, Privileged=privileged), []
    )
    assert (profile and profile["defaultAction"]) == default_action


def test_concurrent_requests_compile_a_profile_once(monkeypatch):
    compiled = []

    def compile_slowly(self, profile):
        time.sleep(0.05)
        compiled.append(profile)
        return {}

    monkeypatch.setattr(SeccompPrograms, "build_annotations", compile_slowly)
    choice = SeccompResolver(host_limits=HostLimits(), programs=SeccompPrograms())
    with ThreadPoolExecutor(8) as pool:
        profiles = list(pool.map(lambda _: choice.resolve_profile(HostSettings(), []), range(8)))
    assert len(compiled) == 1
    assert all(profile == compiled[0] for profile, _ in profiles)


def test_only_the_latest_profiles_of_clients_are_kept():
    choice = SeccompResolver(host_limits=HostLimits(), programs=SeccompPrograms())
    for number in range(MAX_CACHED_PROFILES * 2):
        profile = {"defaultAction": "SCMP_ACT_ALLOW", "defaultErrnoRet": number}
        compiled, _ = choice.resolve_profile(
            HostSettings(SecurityOpt=[f"seccomp={json.dumps(profile)}"]), []
        )
        assert compiled["defaultErrnoRet"] == number
    assert choice._compute_cached.cache_info().currsize == MAX_CACHED_PROFILES
