from types import SimpleNamespace

from sampan.daemon.core import count_objects


def test_images_are_counted_as_images_all_lists_them():
    """Steps of builds too; an image for several platforms once."""
    images = SimpleNamespace(
        list_ids=lambda: {"app", "step", "app-arm64"},
        root_manifests=SimpleNamespace(list_secondary_images=lambda: {"app-arm64"}),
    )
    assert count_objects(SimpleNamespace(list_all=list), images).images == 2
