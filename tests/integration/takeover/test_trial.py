"""Before Docker's containers stop, one is started with the settings to come."""

import json

import pytest

from integration.harness import SAMPAN
from sampan.takeover.preflight import PreflightFailed, run_preflight

BROKEN = {"runtimes": {"broken": {"path": "/bin/false"}}, "default-runtime": "broken"}


@pytest.mark.parametrize(
    ("settings", "why"),
    [
        ({"bip": "10.213.9.1/24", "exec-opts": ["native.cgroupdriver=systemd"]}, ""),
        (BROKEN, "false create failed"),
        ({"default-runtime": "missing"}, "default runtime 'missing' does not exist"),
    ],
)
def test_a_test_container_is_started_with_the_migrated_settings(tmp_path, settings, why):
    folder = tmp_path / "trial"
    text = json.dumps(settings) if settings else ""
    if why:
        with pytest.raises(PreflightFailed, match=why):
            run_preflight(text, [str(SAMPAN)], folder)
    else:
        run_preflight(text, [str(SAMPAN)], folder)
    assert not folder.exists()
