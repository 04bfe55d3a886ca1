"""Restored definitions leave alone what the engine has."""

import json
from types import SimpleNamespace

from sampan.engine.definitions.model import EngineDefinitions
from sampan.engine.definitions.service import DefinitionService
from sampan.lib.concurrency.workers import Workers


async def test_existing_credentials_and_settings_are_retained(tmp_path):
    file = tmp_path / "config.json"
    new = {"auth": "new"}
    old = {"auth": "old"}
    file.write_text(json.dumps({"psFormat": "{{.ID}}", "auths": {"a.test": new}}))
    unused = dict.fromkeys(("volumes", "networks", "jobs", "create_job", "updates"))
    containers = SimpleNamespace(workers=Workers())
    service = DefinitionService(containers=containers, docker_config_path=file, **unused)
    await service.create(EngineDefinitions(Logins={"a.test": old, "b.test": old}))
    merged = {"psFormat": "{{.ID}}", "auths": {"a.test": new, "b.test": old}}
    assert json.loads(file.read_text()) == merged
