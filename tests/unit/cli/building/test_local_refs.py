"""How a build is called in the history: by where its files were."""

from types import SimpleNamespace

import pytest

from sampan.cli.building.local_refs import (
    format_build_name,
    load_local_paths,
    remove_local_paths,
    save_local_paths,
)


@pytest.mark.parametrize(
    ("attributes", "source", "dockerfile", "name"),
    [
        ({}, "/src/shop", "/src/shop/Dockerfile", "shop"),
        ({}, "/src/shop", "/src/shop/web/Dockerfile", "shop/web"),
        ({}, "/src/shop", "/src/shop/Dockerfile.test", "shop/Dockerfile.test"),
        ({}, "/src/shop", "/etc/docker/Dockerfile", "docker"),
        ({"target": "api"}, "/src/shop", "", "shop (api)"),
        ({"target": "api"}, "", "", "api"),
        ({"context": "https://a/b.git"}, "https://a/b.git", "", "https://a/b.git"),
        ({"filename": "Other"}, "", "", "Other"),
        ({"build-arg:BUILDKIT_BUILD_NAME": "mine"}, "/src/shop", "", "mine"),
        ({"vcs:source": "https://a/b"}, "", "", "https://a/b"),
    ],
)
def test_a_build_is_named_after_its_context_path(attributes, source, dockerfile, name):
    assert format_build_name(attributes, source, dockerfile) == name


def test_context_paths_are_stored_in_buildx_state_files(tmp_path, write):
    context = SimpleNamespace(environment={}, directory=str(tmp_path))
    save_local_paths(context, "abc", "shop", "")
    assert (tmp_path / "buildx/refs/default/default/abc").exists()
    shop = f"{tmp_path}/shop"
    assert load_local_paths(context, "abc") == (shop, f"{shop}/Dockerfile")
    remove_local_paths(context, "abc")
    assert load_local_paths(context, "abc") == ("", "")


def test_a_configuration_that_cant_be_written_stops_no_build(tmp_path):
    (tmp_path / "file").touch()
    context = SimpleNamespace(environment={"BUILDX_CONFIG": f"{tmp_path}/file"}, directory="")
    save_local_paths(context, "abc", ".", "")
    assert load_local_paths(context, "abc") == ("", "")
