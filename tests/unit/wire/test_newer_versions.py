"""Answers since API 1.52: what isn't set or was said twice is gone."""

from sampan.wire import newer_versions
from sampan.wire.disk_totals import compute_totals


def test_a_container_has_its_addresses_in_its_networks_only():
    settings = {"SandboxID": "", "SandboxKey": "", "Ports": {}, "Networks": {"bridge": {}}}
    older = {**settings, "IPAddress": "10.0.0.2", "Gateway": "10.0.0.1"}
    plain = {"Id": "a", "Config": {"OnBuild": None, "Cmd": None}, "NetworkSettings": older}
    adapted = newer_versions.adapt_container(plain)
    assert adapted == {"Id": "a", "Config": {"Cmd": None}, "NetworkSettings": settings}


def test_an_image_reports_only_fields_that_are_set():
    config = {"Cmd": ["a"], "Env": None, "Labels": None, "User": "", "Tty": False}
    plain = {"Id": "a", "Parent": "", "Comment": "c", "Container": "", "Config": config}
    adapted = newer_versions.adapt_image(plain, (1, 52))
    assert adapted == {"Id": "a", "Comment": "c", "Config": {"Cmd": ["a"]}}
    assert "Tty" not in newer_versions.adapt_image(plain, (1, 50))["Config"]
    assert "Env" in newer_versions.adapt_image(plain, (1, 50))["Config"]
    assert newer_versions.adapt_image(plain, (1, 49)) == plain


def test_disk_usage_is_added_up():
    usage = {
        "LayersSize": 100,
        "Images": [
            {"Containers": 1, "Size": 40, "SharedSize": 10},
            {"Containers": 0, "Size": 70, "SharedSize": 10},
        ],
        "Containers": [{"State": "running", "SizeRw": 5}, {"State": "exited", "SizeRw": 3}],
        "Volumes": [{"UsageData": {"RefCount": 0, "Size": 7}}],
        "BuildCache": None,
    }
    assert compute_totals(usage, verbose=False) == {
        "ImageUsage": {"ActiveCount": 1, "TotalCount": 2, "Reclaimable": 70, "TotalSize": 100},
        "ContainerUsage": {"ActiveCount": 1, "TotalCount": 2, "Reclaimable": 3, "TotalSize": 8},
        "VolumeUsage": {"ActiveCount": 0, "TotalCount": 1, "Reclaimable": 7, "TotalSize": 7},
    }
    assert compute_totals(usage, verbose=True)["VolumeUsage"]["Items"] == usage["Volumes"]
    bare = {**usage, "Volumes": [], "Containers": [{"State": "", "ImageManifestDescriptor": {}}]}
    assert "Items" not in compute_totals(bare, verbose=True)["VolumeUsage"]
    assert compute_totals(bare, verbose=True)["ContainerUsage"]["Items"] == [{"State": ""}]
