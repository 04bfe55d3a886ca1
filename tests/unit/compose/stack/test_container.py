from sampan.compose.load.load import LoadOptions, load_project
from sampan.compose.stack.container import make_container_spec


def test_a_tmpfs_keeps_its_size_and_mode(tmp_path):
    file = tmp_path / "stack.yml"
    file.write_text('services: {web: {image: a, tmpfs: ["/a:size=1m,mode=1777", "/b:size=50%"]}}')
    project = load_project(LoadOptions(files=[str(file)], project_name="stack"))
    assert make_container_spec(project, project.services["web"], max)["Mounts"] == [
        {"Type": "tmpfs", "Target": "/a", "TmpfsOptions": {"SizeBytes": 1 << 20, "Mode": 0o1777}},
        {"Type": "tmpfs", "Target": "/b"},
    ]
