"""The trees of a backup, their groups, and the containers that a restore test may start."""

from sampan.backup.groups import PROJECT, plan_index
from sampan.backup.trial import explain_untestable


class FakeEngine:
    def __init__(self, volumes=(), image_labels=None):
        listed = [{"Name": name, "Mountpoint": f"/data/{name}", "Labels": {}} for name in volumes]
        self.answers = {
            "/volumes": {"Volumes": listed},
            "/info": {"DockerRootDir": "/data"},
            "/networks": [],
            "/images/image/json": {"Config": {"Labels": image_labels}},
        }
        self.get = self.find = self.answers.get


def make_container(name, *sources, labels=None, **host):
    kinds = {True: "volume", False: "bind"}
    mounts = [
        {"Type": kinds[str(one).startswith("/data/")], "Source": str(one), "RW": True}
        | {"Name": str(one).removeprefix("/data/")}
        for one in sources
    ]
    config = {"Labels": labels}
    return {"Name": name, "Image": "image", "Config": config, "HostConfig": host, "Mounts": mounts}


def make_project(folder):
    for name in (".env", "app.env", "unnamed", "conf/file"):
        (folder / name).parent.mkdir(exist_ok=True)
        (folder / name).touch()
    (folder / "compose.yaml").write_text("env_file: ./app.env\nvolumes: [./conf/file:/file]")
    return {
        PROJECT: "shop",
        f"{PROJECT}.working_dir": str(folder),
        f"{PROJECT}.config_files": str(folder / "compose.yaml"),
    }


def test_containers_that_share_a_volume_or_project_form_one_group():
    containers = [
        make_container("db", "/data/rows", labels={PROJECT: "shop"}),
        make_container("web", "/data/pages", labels={PROJECT: "shop"}),
        make_container("helper", "/data/pages", "/data/more"),
        make_container("alone", "/data/rows2"),
    ]
    groups = plan_index(FakeEngine(["rows", "rows2", "pages", "more"]), containers).groups
    assert {group.name: sorted(tree.volume for tree in group.trees) for group in groups} == {
        "project shop": ["more", "pages", "rows"],
        "container alone": ["rows2"],
    }


def test_a_project_has_the_files_that_it_names_and_its_bind_mounts(tmp_path):
    container = make_container("web", tmp_path / "conf", "/etc", labels=make_project(tmp_path))
    [group] = plan_index(FakeEngine(), [container]).groups
    names = sorted(tree.path.removeprefix(f"{tmp_path}/") for tree in group.trees)
    assert names == [".env", "app.env", "compose.yaml", "conf"]
    assert explain_untestable(container, group) == "mounts /etc, which isn't saved"


def test_anonymous_volumes_that_end_with_their_containers_are_left_out():
    engine = FakeEngine(["named", "passing", "shared"])
    for volume in engine.get("/volumes")["Volumes"][1:]:
        volume["Labels"] = {"com.docker.volume.anonymous": ""}
    job = make_container("job", "/data/named", "/data/passing", "/data/shared", AutoRemove=True)
    index = plan_index(engine, [job, make_container("db", "/data/shared")])
    assert [volume["Name"] for volume in index.volumes] == ["named", "shared"]


def test_labels_of_an_image_name_no_files(tmp_path):
    labels = make_project(tmp_path)
    index = plan_index(FakeEngine(image_labels=labels), [make_container("web", labels=labels)])
    assert index.groups[0].trees == []


def test_a_privileged_container_is_not_started_by_the_test():
    container = make_container("web", Privileged=True)
    [group] = plan_index(FakeEngine(), [container]).groups
    assert "privileged" in explain_untestable(container, group)
