"""Packages in the layers of an image: later layers stand before earlier ones."""

import io
from contextlib import closing

import pytest

from sampan.hub.contents import layers
from sampan.hub.contents.layers import ScanLimitExceeded, read_layers
from support.tarballs import make_tar, symlink

STATUS = "var/lib/dpkg/status"


def make_layer(files, *, links=(), compression="gz"):
    links = [symlink(name, "elsewhere") for name in links]
    return make_tar({name: files[name].encode() for name in files}, links, compression=compression)


def dpkg(**versions):
    return "\n\n".join(
        f"Package: {name}\nStatus: install ok installed\nVersion: {version}"
        for name, version in versions.items()
    )


def npm(name):
    return {f"app/node_modules/{name}/package.json": f'{{"name": "{name}", "version": "1"}}'}


def read(*packed):
    """The first layer first, as in a manifest."""
    contents = read_layers(closing(io.BytesIO(layer)) for layer in reversed(packed))
    return contents, {f"{package.name} {package.version}" for package in contents.packages}


def test_a_later_package_database_replaces_the_earlier_one():
    base = make_layer({STATUS: dpkg(openssl="3.0.9", old="1"), "etc/os-release": "ID=debian\n"})
    later = make_layer({"./" + STATUS: dpkg(openssl="3.0.11")}, compression="")
    contents, named = read(base, later)
    assert named == {"openssl 3.0.11"}
    assert contents.release == {"ID": "debian"}


def test_removed_packages_are_not_listed():
    base = make_layer(npm("kept") | npm("gone") | npm("folder") | npm("link"))
    later = make_layer(
        {"app/node_modules/.wh.gone": "", "app/node_modules/folder/.wh..wh..opq": ""},
        links=["app/node_modules/link"],
    )
    assert read(base, later)[1] == {"kept 1"}


def test_a_layer_does_not_hide_its_own_files():
    layer = make_layer({"app/.wh..wh..opq": ""} | npm("new"))
    assert read(make_layer(npm("old")), layer)[1] == {"new 1"}


def test_an_image_with_too_many_packages_is_not_read_to_its_end(monkeypatch):
    monkeypatch.setattr(layers, "MAX_PACKAGES", 3)
    assert len(read(make_layer({STATUS: dpkg(a="1", b="1", c="1")}))[0].packages) == 3
    with pytest.raises(ScanLimitExceeded, match="more than 3 packages"):
        read(make_layer({STATUS: dpkg(a="1", b="1")}), make_layer(npm("c") | npm("d")))


def test_an_image_that_unpacks_to_too_much_is_not_read_to_its_end(monkeypatch):
    monkeypatch.setattr(layers, "MAX_UNPACKED_BYTES", 1 << 20)
    with pytest.raises(ScanLimitExceeded):
        read(make_layer({"zeros": "0" * (1 << 19)}), make_layer({"more": "0" * (1 << 19)}))
