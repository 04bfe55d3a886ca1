"""`setup --from-docker` and `--back`: what is refused before anything happens."""

from types import SimpleNamespace

import pytest

from sampan.cli.command import Exit
from sampan.cli.commands import setup_docker
from sampan.client.api import Client
from sampan.client.transport import EngineAddress
from sampan.takeover.journal import JournalFile, TakeOverStage


def test_the_docker_socket_is_recognized_by_its_alternative_path(tmp_path):
    """/var/run is a link to /run; and Docker's socket may be a link to ours."""
    (tmp_path / "run").mkdir()
    (tmp_path / "var").symlink_to("run")
    (tmp_path / "run/docker.sock").symlink_to("sampan.sock")

    def flags(name):
        return SimpleNamespace(get_text=lambda _: f"unix://{tmp_path}/{name}")

    context = SimpleNamespace(client=Client(EngineAddress(f"unix://{tmp_path}/var/docker.sock")))
    with pytest.raises(Exit, match="belongs to Docker"):
        setup_docker._make_clients(context, flags("run/docker.sock"))
    context.client = Client(EngineAddress(f"unix://{tmp_path}/run/sampan.sock"))
    assert setup_docker._make_clients(context, flags("run/docker.sock"))


def test_an_unfinished_migration_back_to_docker_must_complete_first(monkeypatch, tmp_path):
    journal = JournalFile(tmp_path)
    journal.data.stage = TakeOverStage.RETURNING
    journal.save()
    ours = SimpleNamespace(get=lambda path: {"Version": "28 (sampan)"})
    monkeypatch.setattr(setup_docker, "_make_clients", lambda context, flags: (None, ours))
    monkeypatch.setattr(setup_docker, "_open_journal", lambda ours, data_root: journal)
    with pytest.raises(Exit, match="--back"):
        setup_docker.migrate_from_docker(None, SimpleNamespace(get_text=lambda name: ""))
