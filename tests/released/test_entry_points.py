"""After an upgrade, processes of the last release run these modules until they are restarted."""

from importlib import import_module

import pytest


@pytest.mark.parametrize(
    "module",
    [
        "backup.job",
        "engine.builds.sbom.scan",
        "hub.contents.layers",
        "logs.sender",
        "network.rootless.keeper",
        "runtime.monitor.logqueue",
        "setup.trial",
    ],
)
def test_a_module_that_older_processes_start_or_import_keeps_its_name(module):
    assert import_module(f"sampan.{module}").__name__ == f"sampan.{module}"
