from pathlib import Path

import pytest

from sampan.engine.containers.paths import ContainerPaths

ROOTS = Path("/data"), Path("/exec"), "/sampan-x"


@pytest.mark.parametrize(
    ("parent", "own", "by_systemd"),
    [
        ("", "/sampan-x/docker/1f", "/system.slice/docker-1f.scope"),
        ("web-1.slice", "/web-1.slice/1f", "/web.slice/web-1.slice/docker-1f.scope"),
        ("/web", "/web/1f", "/web/1f"),
    ],
)
def test_the_cgroup_path_follows_the_cgroup_parent_and_driver(parent, own, by_systemd):
    assert ContainerPaths(*ROOTS).cgroup("1f", parent) == own
    assert ContainerPaths(*ROOTS, uses_systemd=True).cgroup("1f", parent) == by_systemd


def test_a_build_step_is_a_scope_only_in_a_slice():
    paths = ContainerPaths(*ROOTS, uses_systemd=True)
    assert paths.step_cgroup("1f", "") == "/sampan-x/1f"
    assert paths.step_cgroup("1f", "web.slice") == "/web.slice/docker-1f.scope"
