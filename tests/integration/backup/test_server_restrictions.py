"""A restore starts nothing without its guards, and restores a swarm only on request."""

import pytest

from integration.backup.scenes import make_repository, write_files
from integration.engine.scenes import list_states, refuse
from integration.harness import eventually
from integration.internet.servers import Server

pytestmark = pytest.mark.timeout(600)


def test_a_restore_waits_for_missing_security_settings_and_site_files(tmp_path):
    source = make_repository(tmp_path)
    config = tmp_path / "etc/daemon.json"
    site = config.with_name("domains") / "Shop.internal.caddy"
    guards = '"publish-mode": "firewall", "ip": "127.0.0.1", "icc": false'
    write_files(tmp_path, {config: "{" + guards + "}", site: "respond 401"})
    with Server("--config-file", str(config)).running() as server:
        server.start_idle("shop", "-l", "org.sampan.domain=shop.internal:80/api")
        server.start_idle("other")
        server.sampan("backup", "--to", *source, "--exclude", site)
        server.remove_containers()
        site.unlink()
        config.write_text("{}")
        server.restart()

        assert f"the saved engine had {guards}" in refuse(server.sampan, "restore")
        assert list_states(server) == {}
        assert config.read_text() == "{}"
        assert "firewall" in (server.home / "data/backup/daemon.json").read_text()
        assert f"would be served without {site}" in refuse(server.sampan, "restore", "--unguarded")
        assert list_states(server) == {"shop": "created", "other": "running"}


def test_the_swarm_of_a_manager_is_restored_only_on_request(tmp_path):
    source = make_repository(tmp_path)
    with Server().running() as server:
        init = ("swarm", "init", "--advertise-addr", server.visitor.router)
        server.docker(*init)
        server.docker("tag", "busybox", "never-pushed")
        server.docker("service", "create", "-d", "--init", "never-pushed", "sleep", "600")
        eventually(lambda: server.call("GET", "/containers/json"))
        server.docker("secret", "create", "word", "-", stdin="hush")
        if not list((server.home / "data/swarm").glob("backups/*.snap")):
            assert "has no snapshot" in server.sampan("backup", "--dry-run").stderr
        server.sampan("backup", "--to", *source)
        saved = max((server.home / "data/swarm/backups").glob("[0-9]*.snap"))
        assert "is in a swarm" in refuse(server.sampan, "restore", "--swarm")
        server.docker("swarm", "leave", "--force")

        server.docker("rmi", "never-pushed")
        assert "restore --swarm" in server.sampan("restore").stdout
        server.docker("image", "inspect", "never-pushed")
        assert not (server.home / "data/swarm/state.json").exists()
        server.sampan("restore", "--swarm")
        restored = {path.name for path in (server.home / "data/swarm").rglob("*")}
        assert restored >= {"state.json", "keyring", saved.name}
        server.restart()
        server.docker(*init, "--force-new-cluster", timeout=200)
        assert eventually(lambda: "word" in server.docker("secret", "ls", check=False).stdout)
        server.docker("swarm", "leave", "--force")
