"""Prunes and `undo` on a manager."""

import pytest

from integration.harness import BUSYBOX


def test_undo_restores_no_network_whose_name_an_overlay_has_taken(swarm):
    manager = swarm.nodes[0]
    manager.docker("network", "create", "contested")
    manager.docker("network", "rm", "contested")
    manager.docker("network", "create", "-d", "overlay", "contested")
    with pytest.raises(RuntimeError, match="another network named contested"):
        manager.sampan("undo")
    assert len(manager.docker("network", "ls", "-qf", "name=contested").stdout.split()) == 1
    manager.docker("network", "rm", "contested")


def test_prune_skips_the_image_of_a_scheduled_service(swarm):
    manager = swarm.nodes[0]
    manager.docker("create", "--name", "origin", BUSYBOX, "true")
    manager.docker("commit", "-c", "LABEL for=schedule", "origin", "nightly")
    manager.docker("rm", "origin")
    words = ("-d", "--name", "nightly", "--no-resolve-image", "--schedule", "@yearly", "nightly")
    assert manager.sampan("service", "create", *words, "true").returncode == 0
    prune = ("image", "prune", "-af", "--filter", "label=for=schedule")
    assert "nightly" not in manager.docker(*prune).stdout
    manager.docker("service", "rm", "nightly")
    assert "untagged: nightly" in manager.docker(*prune).stdout
