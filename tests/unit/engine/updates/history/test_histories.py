"""A lone container's history follows the container, not its name."""

import asyncio

import msgspec
import pytest
from msgspec.structs import replace

from sampan.engine.updates.history.histories import DOCUMENT_KIND, ProjectHistories
from sampan.store.metadata import Documents
from sampan.wire.containers import CreateRequest
from sampan.wire.projects.replacement import ProjectChange, ReplacedContainer
from unit.engine.containers.samples import container


@pytest.mark.parametrize("is_heir", [True, False])
async def test_a_history_stored_by_name_is_inherited_only_by_an_updated_container(
    shared, registry, database, is_heir
):
    request = CreateRequest(Image="wiki")
    former = ReplacedContainer(Id="0" * 64, Name="web", Images=["sha256:1"], Config=request)
    change = ProjectChange(Number=1, Time=1, Command="update", Replaced=[former])
    documents = Documents(database, DOCUMENT_KIND)
    documents.put("/web", msgspec.json.encode([change]))
    await registry.add(replace(container("web"), request=request if is_heir else None))
    histories = ProjectHistories(**shared, documents=documents, data=None, definitions=None)
    await histories.load()
    renamed = replace(registry.list()[0], name="wiki")
    assert histories.list_changes(renamed.history_key) == ([change] if is_heir else [])
    assert histories.list_changes(container("web").history_key) == []
    await asyncio.sleep(0)  # a history that nobody has is being deleted
    await shared["background"].aclose()
