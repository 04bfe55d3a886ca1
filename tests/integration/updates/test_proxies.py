"""Updates of gunicorn behind real proxies."""

import pytest

from faults import proxies
from support.programs import CONDA

HAS_TRAEFIK = (CONDA / "traefik").exists()


@pytest.fixture
def engine(file_engine):
    yield file_engine
    file_engine.remove_containers()


@pytest.mark.skipif(not HAS_TRAEFIK, reason="only conda-forge has Traefik")
def test_no_request_fails_behind_traefik_also_after_a_kill(engine, tmp_path):
    site = proxies.ProxiedSite(engine, tmp_path, ("traefik", "traefik-host", "nginx"))
    assert proxies.update_behind_proxies(site, ["2", "3"], 10).faults == []
    assert proxies.kill_behind_proxies(site, 1, 0, 10).faults == []


def test_connections_that_caddy_keeps_move_without_the_drain(engine, tmp_path):
    site = proxies.ProxiedSite(engine, tmp_path, ("caddy", "caddy-host"), server=proxies.KEEPING)
    site.file.write_text(site.file.read_text().replace("update: rolling", "update: {drain: 1h}"))
    assert proxies.update_behind_proxies(site, ["2"], 10).faults == []

    site.release("3")  # the connections of `ask` are idle now
    site.compose("up", "-d")
    assert site.ask() == ["3", "3"]
