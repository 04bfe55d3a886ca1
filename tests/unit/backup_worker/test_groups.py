"""The groups of a backup, and the containers that a restore test may start."""

from sampan.backup_worker.groups import plan_index
from sampan.backup_worker.restore_test.copies import explain_untestable
from sampan.engine.backups.model import BackupSettings
from sampan.engine.backups.sources import PROJECT, DataUser, EngineData, list_sources
from sampan.engine.definitions.model import ContainerDefinition, ResolvedMount
from sampan.wire.containers import CreateRequest, HostSettings


def plan(folder, **users):
    """Plan a backup of containers with folders; `:ro` marks readers, `NAME_` a project."""
    trees = []
    for name, texts in users.items():
        paths = [folder / text.removesuffix(":ro") for text in texts]
        for path in paths:
            path.mkdir(parents=True, exist_ok=True)
        mounts = [
            ResolvedMount(Type="bind", Source=str(path), Destination="/in", RW=":ro" not in text)
            for path, text in zip(paths, texts, strict=True)
        ]
        written = [mount.Source for mount in mounts if mount.RW]
        trees.append(DataUser(name, {PROJECT: name.rpartition("_")[0]}, mounts, written=written))
    engine = EngineData("/none", [], trees)
    return plan_index(engine, list_sources(engine, BackupSettings()))


def test_projects_and_writers_of_a_tree_form_one_group_but_not_its_readers(tmp_path):
    index = plan(
        tmp_path,
        shop_db=["rows"],
        shop_web=["pages", "conf:ro"],
        helper=["pages/images", "more"],
        alone=["rows2", "conf:ro", "rows:ro"],
    )
    groups = {
        group.name: (group.members, sorted(tree.path.rpartition("/")[2] for tree in group.trees))
        for group in index.groups
    }
    assert groups == {
        "project shop": (["shop_db", "shop_web", "helper"], ["more", "pages", "rows"]),
        "container alone": (["alone"], ["conf", "rows2"]),
    }


def test_the_restore_test_starts_no_copy_that_could_affect_the_host(tmp_path):
    def explain(source, **host):
        request = CreateRequest(HostConfig=HostSettings(**host))
        mounts = [ResolvedMount(Type="bind", Source=source)]
        return explain_untestable(
            ContainerDefinition(Name="a", Request=request, Mounts=mounts), index
        )

    index = plan(tmp_path, web=["conf"])
    assert explain(f"{tmp_path}/conf/file") == ""
    assert explain("/etc") == "it mounts /etc, which isn't saved"
    assert "privileged" in explain(f"{tmp_path}/conf", Privileged=True)
