import pytest

from sampan.errors import InvalidArgument, NotFound
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.image_config import History, ImageSpec, RootFS
from sampan.oci.reference import parse_reference as named

DIGEST = "sha256:" + "d" * 64
LAYER = Descriptor(mediaType="l", digest=DIGEST, size=1)


@pytest.fixture
def add(store):
    def make(comment="", created="2024-01-01T00:00:00Z", **facts):
        spec = ImageSpec(created=created, comment=comment, rootfs=RootFS(diff_ids=(DIGEST,)))
        return store.images.add(image_config.encode(spec), [LAYER], size_bytes=7, **facts)

    return make


def test_an_image_is_named_by_its_config(store, add):
    image = add("x")
    assert store.images.get(image.id) == image
    assert image.spec.comment == "x"
    assert image.chain_id == DIGEST
    assert (image.size_bytes, image.layers, image.parent) == (7, (LAYER,), None)
    assert store.content.has(image.id)


def test_adding_again_keeps_times_and_adds_what_is_new(store, add):
    parent = add("parent")
    image = add("x")
    store.images.tag(named("x"), image.id)
    tagged_ns = store.images.get(image.id).tagged_ns
    again = add("x", parent=parent.id, built_here=True)
    assert (again.id, again.parent, again.built_here) == (image.id, parent.id, True)
    assert again.tagged_ns == tagged_ns > 0
    assert add("x").parent == parent.id
    assert [child.id for child in store.images.list_children(parent.id)] == [image.id]


def test_tagging_a_removed_image_makes_it_a_user_image_again(store, add):
    base = add("base")
    store.images.tag(named("base"), base.id)
    store.images.release(base.id)  # nothing is built on it: `remove` is for such
    assert store.images.get(base.id).tagged_ns > 0
    add("step", parent=base.id, built_here=True)
    (cleared,) = store.images.remove_many([base], only_untagged=False)
    assert not cleared.is_removed
    assert store.images.get(base.id).tagged_ns < 0
    store.images.tag(named("base"), base.id, by_user=False)
    assert store.images.get(base.id).tagged_ns == 0


def test_the_newest_is_listed_first(store, add):
    old = add("old", created="2020-01-01T00:00:00Z")
    new = add("new")
    assert store.images.list() == [new, old]


def test_names_point_to_one_image_at_a_time(store, add):
    first = add("1")
    two = add("2")
    assert store.images.tag(named("app"), first.id) is None
    assert store.images.tag(named("app:latest"), first.id) is None
    assert store.images.tag(named("docker.io/library/app"), two.id) == first.id
    assert store.images.list_tags(first.id) == []
    assert [name.familiar for name in store.images.list_tags(two.id)] == ["app:latest"]
    store.images.untag(named("app"))
    store.images.untag(named("app"))
    assert store.images.find(named("app")) is None
    assert store.images.get(two.id)


def test_digests_of_registries_are_names_too(store, add):
    image = add("x")
    store.images.record_digest("docker.io/library/app", DIGEST, image.id)
    assert store.images.list_digests(image.id) == [f"app@{DIGEST}"]
    assert store.images.resolve(f"app@{DIGEST}").id == image.id
    store.images.untag(named(f"app@{DIGEST}"))
    assert store.images.list_digests(image.id) == []


def test_an_image_is_found_by_any_kind_of_reference(store, add):
    image = add("x")
    store.images.tag(named("reg.example:5000/ns/app:1"), image.id)
    store.images.tag(named("app"), image.id)
    digits = image.id.removeprefix("sha256:")
    for text in (
        "app", "app:latest", "docker.io/library/app", "reg.example:5000/ns/app:1",
        image.id, digits, digits[:12], digits[:3], f"sha256:{digits[:8]}",
    ):  # fmt: skip
        assert store.images.resolve(text).id == image.id


def test_a_name_wins_over_an_id_prefix(store, add):
    first = add("1")
    two = add("2")
    beginning = first.id.removeprefix("sha256:")[:4]
    store.images.tag(named(beginning), two.id)
    assert store.images.resolve(beginning).id == two.id


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("nosuch", "nosuch:latest"),
        ("ns/x:1", "ns/x:1"),
        (f"x@{DIGEST}", f"x@{DIGEST}"),
        (DIGEST, DIGEST),
        ("f" * 64, "sha256:" + "f" * 64),
    ],
)
def test_a_missing_image_is_reported_with_the_docker_message(store, text, shown):
    with pytest.raises(NotFound) as caught:
        store.images.resolve(text)
    assert caught.value.message == f"No such image: {shown}"


def test_an_ambiguous_id_prefix_matches_no_image(store, add):
    beginnings = [add(str(number)).id[7] for number in range(17)]
    with pytest.raises(NotFound):
        store.images.resolve(max(beginnings, key=beginnings.count))


def test_malformed_names_are_invalid(store):
    with pytest.raises(InvalidArgument, match="invalid reference format"):
        store.images.resolve("a b")


def test_removing_forgets_names_digests_and_parenthood(store, add):
    parent = add("p")
    child = add("c", parent=parent.id)
    store.images.tag(named("p"), parent.id)
    store.images.record_digest("docker.io/library/p", DIGEST, parent.id)
    store.images.remove(parent.id)
    store.images.remove(parent.id)
    assert store.images.find(named("p")) is None
    assert store.images.get(child.id).parent is None
    with pytest.raises(NotFound):
        store.images.tag(named("q"), parent.id)
    assert store.images.find(named("q")) is None


def test_an_invalid_config_is_refused(store):
    with pytest.raises(InvalidArgument):
        store.images.add(b"garbage", [], size_bytes=0)
    assert list(store.content.list()) == []


def test_an_image_may_be_removed_while_it_is_pushed(store, add):
    image = add("x")
    store.images.remove(image.id)
    store.images.set_root_manifest(image.id, DIGEST, "docker.io/library/app")
    store.images.record_digest("docker.io/library/app", DIGEST, image.id)
    assert store.images.find(named(f"app@{DIGEST}")) is None


def test_the_bulk_name_listing_matches_the_names_of_each_image(store, add):
    first = add("1")
    two = add("2")
    _ = add("3")
    for text in ("b", "a"):
        store.images.tag(named(text), first.id)
    store.images.record_digest("docker.io/library/app", DIGEST, two.id)
    assert store.images.list_all_tags() == {first.id: store.images.list_tags(first.id)}
    digests = store.images.list_all_digests()
    assert [digest.familiar for digest in digests.pop(two.id)] == store.images.list_digests(two.id)
    assert digests == {}


def test_locally_created_images_share_their_parts(store):
    history = (History(created="2024-01-01T00:00:00Z", created_by="LABEL a=1", empty_layer=True),)
    images = [
        store.images.add(ImageSpec(history=history, author=name), [], size_bytes=0)
        for name in ("anna", "bert")
    ]
    assert images[0].spec.history[0] is images[1].spec.history[0]
    assert all(image_config.decode(store.content.read(image.id)) == image.spec for image in images)
