"""The first rollback after an upgrade pins a job, although no earlier change recorded its image."""

import pytest

from released.test_engines import Upgraded

pytestmark = [pytest.mark.timeout(300), pytest.mark.slow]

PROJECT = """name: shop
services:
  web: {image: app, command: sleep 600, stop_signal: KILL, network_mode: none}
jobs:
  yearly: {image: app, network_mode: none, triggers: {schedule: ["0 0 1 1 *"]}}
"""


def test_the_first_rollback_after_an_upgrade_reverts_a_jobs_image(tmp_path):
    (tmp_path / "compose.yaml").write_text(PROJECT)
    compose = ("compose", "-f", tmp_path / "compose.yaml")
    with Upgraded("a7d1a0ca").running() as engine:
        engine.old("tag", "busybox", "app")
        engine.old(*compose, "up", "-d")
        engine.upgrade()
        engine.new("commit", "shop-web-1", "app")
        engine.new(*compose, "up", "-d")
        assert "Job shop.yearly  Scheduled" in engine.sampan(*compose, "rollback").stderr
