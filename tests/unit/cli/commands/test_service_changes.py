"""`service update` changes what its flags name, and nothing else."""

from types import SimpleNamespace

import pytest

from sampan.cli.serviceflags import references


@pytest.mark.parametrize("kind", ["Secret", "Config"])
def test_a_second_target_keeps_the_first(update, monkeypatch, kind):
    client = SimpleNamespace(get=lambda *_: [{"ID": "1", "Spec": {"Name": "key"}}])
    monkeypatch.setattr(
        "sampan.cli.serviceflags.update.resolve_files",
        lambda _, *args: references.resolve_files(client, *args),
    )
    held = [{f"{kind}Name": "key", "File": {"Name": name}} for name in ("a", "b")]
    task = {"ContainerSpec": {"Image": "app", f"{kind}s": held}}
    spec = update(f"--{kind.lower()}-add src=key,target=b", TaskTemplate=task)
    files = spec["TaskTemplate"]["ContainerSpec"][f"{kind}s"]
    assert [file["File"]["Name"] for file in files] == ["a", "b"]
