import pytest

from sampan.hub.v2.errors import EndpointNotFound, NameInvalid
from sampan.hub.v2.names import (
    RegistryResource,
    canonicalize,
    check_name,
    parse_path,
    split_repository,
)

DIGEST = "sha256:" + 64 * "a"
LONG = ("a" * 256, "a-" * 120 + "!")  # a backtracking matcher wouldn't get through the second

PATHS = [
    ("/v2", RegistryResource.BASE, "", ""),
    ("/v2/", RegistryResource.BASE, "", ""),
    ("/v2/_catalog", RegistryResource.CATALOG, "", ""),
    ("/v2/a/b/blobs/uploads/", RegistryResource.UPLOADS, "a/b", ""),
    ("/v2/a/b/blobs/uploads", RegistryResource.UPLOADS, "a/b", ""),
    ("/v2/a/b/blobs/uploads/id", RegistryResource.UPLOAD, "a/b", "id"),
    (f"/v2/a/blobs/{DIGEST}", RegistryResource.BLOB, "a", DIGEST),
    ("/v2/a/manifests/latest", RegistryResource.MANIFEST, "a", "latest"),
    (f"/v2/a/referrers/{DIGEST}", RegistryResource.REFERRERS, "a", DIGEST),
    ("/v2/a/tags/list", RegistryResource.TAGS, "a", ""),
    ("/v2/tags/list/tags/list", RegistryResource.TAGS, "tags/list", ""),
    ("/v2/blobs/uploads/manifests/uploads", RegistryResource.MANIFEST, "blobs/uploads", "uploads"),
]


@pytest.mark.parametrize(("path", "resource", "name", "item"), PATHS)
def test_paths_are_read_from_their_end(path, resource, name, item):
    target = parse_path(path)
    assert (target.resource, target.name, target.item) == (resource, name, item)


@pytest.mark.parametrize("path", ["/v2/a", "/v2/a/b/tags", "/v2/a/manifests/", "/v2/a/tags/x"])
def test_other_paths_are_unknown(path):
    with pytest.raises(EndpointNotFound):
        parse_path(path)


@pytest.mark.parametrize(
    "name", ["", "A", "-a", "a-", "a..b", "a___b", "a/", "/a", "a//b", "é", "users/a", *LONG]
)
def test_bad_names(name):
    with pytest.raises(NameInvalid):
        check_name(name)


@pytest.mark.parametrize("name", ["a", "a/b/c", "a--b", "a__b", "a.b_c-d/e", "users", "0/0"])
def test_good_names(name):
    assert check_name(name) == name


def test_canonical_names_have_a_namespace():
    assert canonicalize("busybox") == "library/busybox"
    assert canonicalize("a/b/c") == "a/b/c"
    assert split_repository("a/b/c") == ("a", "b/c")
