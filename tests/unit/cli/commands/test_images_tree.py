"""`images --tree`, against answers of an engine."""

import pytest

LAPTOP = "sha256:" + "a" * 64
BOARD = "sha256:" + "b" * 64


def manifest(identity, architecture, content, used=()):
    facts = {"Platform": {"os": "linux", "architecture": architecture}, "Containers": list(used)}
    size = {"Content": content, "Total": 2 * content}
    return {"ID": identity, "Kind": "image", "Available": True, "ImageData": facts, "Size": size}


@pytest.fixture(autouse=True)
def images(engine):
    attestation = {"ID": "sha256:c", "Kind": "attestation", "Size": {"Content": 500, "Total": 500}}
    both = [manifest(LAPTOP, "amd64", 1000, ["c1"]), manifest(BOARD, "arm64", 2000), attestation]
    untagged = {"Id": BOARD, "RepoTags": [], "Size": 10, "Manifests": [], "Containers": 0}
    tagged = {"Id": LAPTOP, "RepoTags": ["b:2", "b:1"], "Size": 4000, "Manifests": both}
    engine.on("GET", "/images/json", [untagged, tagged])


def test_the_tree_shows_names_platforms_and_which_images_are_in_use(sampan):
    assert sampan("images", "--tree").out.splitlines() == [
        "IMAGE            ID             DISK USAGE   CONTENT SIZE   EXTRA",
        "b:1           ",
        "b:2              aaaaaaaaaaaa          4kB          3.5kB   U    ",
        "├─ linux/amd64   aaaaaaaaaaaa          2kB            1kB   U    ",
        "└─ linux/arm64   bbbbbbbbbbbb          4kB            2kB        ",
        "",
    ]


def test_untagged_images_show_when_asked_for(sampan):
    assert "<untagged>" in sampan("images", "--tree", "-a").out


@pytest.mark.parametrize("flag", ["--quiet", "--no-trunc", "--digests", "--format=json"])
def test_the_tree_refuses_formatting_flags(sampan, flag):
    assert sampan.refusal("images", "--tree", flag).endswith("is not yet supported with --tree\n")
