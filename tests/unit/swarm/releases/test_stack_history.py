"""Rollbacks of an atomic stack, its pins, and what its history retains."""

from base64 import b64encode

import pytest
from msgspec.structs import replace

from sampan.errors import Conflict, NotFound
from sampan.swarm.control.files import make_secrets
from sampan.swarm.control.image_ids import STACK_LABEL
from sampan.swarm.control.networks import SwarmNetworks
from sampan.swarm.model import Network, Release, Secret
from sampan.swarm.releases.specs import with_constraints
from sampan.swarm.retained_images import list_retained_images
from sampan.swarm.service_labels import with_replicas
from sampan.swarm.store.encryption import ObjectCipher, generate_data_key
from sampan.swarm.store.interface import Create
from sampan.wire.projects.node_volumes import NodeVolumes
from sampan.wire.projects.stacks import StackFile, StackRollbackRequest
from sampan.wire.swarm import SecretSpec
from simulation.objects import change
from simulation.stacks import NAME, database, migration, service
from simulation.virtual import until

IN_STACK = {STACK_LABEL: NAME}


async def test_a_rollback_skips_failures_keeps_the_scale_and_reverses_itself(stack):
    await stack.deploy(service("web"), service("old"))
    with pytest.raises(NotFound, match="no earlier release"):
        await stack.roll_back()
    await stack.deploy(service("web", "v2", 2), service("new"), Prune=True)
    await stack.fail(service("other", "broken"))
    for number, words in ((3, "working release"), (4, "automatic rollback"), (9, "not in the")):
        with pytest.raises((Conflict, NotFound), match=words):
            await stack.roll_back(To=number)
    rollback = await stack.roll_back()
    assert (stack.images, stack["web"].images) == ({"web": "v1", "old": "v1"}, {"v1": 2})
    assert stack.api.preview_rollback(NAME, StackRollbackRequest()).Undelivered == rollback
    await stack.api.finish(NAME, rollback)
    summary = stack.api.preview_rollback(NAME, StackRollbackRequest()).Summary
    assert summary == "Rolling back shop from release 5 to release 2"
    await stack.roll_back()
    assert stack.images == {"web": "v2", "new": "v1"}
    cipher = ObjectCipher([generate_data_key()])
    for release in stack.tables.all(Release):
        stored = cipher.decrypt("key", Release.KIND, cipher.encrypt("key", release), 0)
        assert (stored.target, stored.status) == (release.target, release.status)


async def test_the_history_records_a_plain_stack_and_other_clients(stack):
    for name in ("web", "migrate"):
        await stack.services.create(service(name, "plain", Labels=IN_STACK).Spec)
    await stack["web"].until_running(1)
    assert "remains at release 1" in await stack.fail(service("web", "broken"))
    await stack.deploy(service("web"), migration())
    await stack.update("web", lambda spec: with_replicas(spec, 3))
    assert stack.api.list_releases(NAME)[-1].Modified == ["web"]
    await stack.deploy(service("web", "v2"))
    rows = stack.api.list_releases(NAME)
    assert [row.Command for row in rows] == ["external", "deploy", "deploy", "external", "deploy"]
    assert (rows[3].Changed, stack.view.Modified) == ({"web": "replicas 1 -> 3"}, [])


async def test_a_rollback_does_not_repeat_another_clients_removal(stack):
    await stack.deploy(service("web"), service("api"))
    await stack.services.remove("shop_web")
    await stack.deploy(service("web"), service("api", "v2"))
    await stack.roll_back()
    assert stack.images == {"web": "v1", "api": "v1"}


@pytest.mark.parametrize("way", ["by id", "by name", "removed", "pruned", "failed deploy"])
async def test_no_rollback_returns_a_service_to_its_earlier_node(stack, way):
    old, new, _ = stack.nodes
    await stack.deploy(database(old, constraints=["node.hostname==node-0"]), service("web"))
    await stack.deploy(database(old, "v2"))
    stack.started.clear()
    if way == "failed deploy":
        await stack.fail(database(new, "broken"))
    else:
        constraint = "node.hostname==node-1" if way == "by name" else f"node.id=={new}"
        await stack.update("db", lambda spec: with_constraints(spec, [constraint]))
        await until(lambda: stack["db"].loads == {new: 1})
    if way == "by id":
        await stack.update("db", lambda spec: spec, rollback="previous")
    elif way == "removed":
        await stack.services.remove("shop_db")
    elif way == "pruned":
        await stack.deploy(service("web"), Prune=True)
    await stack.roll_back(To=1)
    assert stack["db"].images == {"v1": 1}
    assert {task.node_id for task in stack.started.values()} == {new}
    assert stack.view.VolumeNodes == {"data": new}


async def test_a_service_cannot_lose_its_pin_or_be_separated_from_a_volume(stack):
    old, new, _ = stack.nodes
    await stack.deploy(database(old, volumes=["data", "logs"]))
    await stack.deploy(database(new))
    with pytest.raises(Conflict, match="on different nodes"):
        await stack.roll_back()
    with pytest.raises(Conflict, match="must remain pinned"):
        await stack.update("db", lambda spec: with_constraints(spec, None))
    await stack.api.remove_history(NAME)
    await stack.update("db", lambda spec: with_constraints(spec, None))


async def test_a_rollback_does_not_start_a_service_on_a_removed_volume(stack):
    node = NodeVolumes(NodeID=stack.nodes[0], Hostname="node-0", Volumes=["new"])
    await stack.deploy(database(node.NodeID))
    await stack.deploy(database(node.NodeID, volumes=["new"]))

    async def list_volumes():
        return [node]

    request = StackRollbackRequest(Id="rollback", Last=2)
    with pytest.raises(Conflict, match="node-0 no longer has: data"):
        await stack.api.check_rollback_volumes(NAME, request, list_volumes)
    node.Volumes.append("data")
    await stack.api.check_rollback_volumes(NAME, request, list_volumes)


async def test_files_networks_and_images_remain_until_their_release_expires(stack):
    store = stack.swarm.store
    secrets = make_secrets(store)
    networks = SwarmNetworks(store)
    await store.apply(Create(network := Network(id="back", name="back")))
    names = []
    for number in range(12):
        file = StackFile(Kind="secret", Prefix="shop_key", Data=b64encode(b"%d" % number).decode())
        names.append(name := stack.api.name_file(file))
        await secrets.create(SecretSpec(Name=name, Data=file.Data, Labels=IN_STACK))
        reference = {"SecretName": name, "File": {"Name": "key"}}
        web = service("web", Secrets=[reference], on=["back"] if number == 2 else ())
        await stack.deploy(replace(web, ImageId=f"sha256:{number}"), Files=[name])
    await change(store, stack.tables.cluster, manager_token_secret="rotated")
    assert stack.api.name_file(file) == name
    assert [secret.spec.Name for secret in stack.tables.all(Secret)] == names[2:]
    assert set(list_retained_images(stack.tables)) == {f"sha256:{n}" for n in range(2, 12)}
    for removal in (secrets.remove(names[2]), networks.remove(network)):
        with pytest.raises(Conflict, match="release 3 of stack shop"):
            await removal
    await stack.services.remove("shop_web")
    await secrets.remove(names[2])
    await networks.remove(network)


async def test_failures_do_not_push_the_last_releases_out_of_the_history(stack):
    await stack.deploy(service("web"))
    await stack.deploy(service("web", "v2"))
    for _ in range(12):
        await stack.fail(service("web", "missing"))
    assert stack.states == ["done", "active", *["failed"] * 10]
    await stack.roll_back()
    assert stack.images == {"web": "v1"}
