import asyncio

import pytest

from sampan.errors import Conflict, InvalidArgument, NotFound
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import ImageSpec, encode
from sampan.oci.reference import parse_reference
from sampan.wire.filters import Filters


def remove(engine, name, **options):
    records = asyncio.run(engine.remover.remove(name, **options))
    return [item.Untagged or item.Deleted for item in records]


def prune(engine, **filters):
    return asyncio.run(engine.pruner.prune(Filters(filters)))


def message(engine, name, **options):
    with pytest.raises(Conflict) as caught:
        remove(engine, name, **options)
    return caught.value.message


def test_removing_one_of_several_names_only_untags(engine):
    image = engine.tag(engine.image(("a", 10)), "one", "two:x")
    assert remove(engine, "one") == ["one:latest"]
    assert engine.images.get(image.id)
    assert engine.seen() == [("untag", image.id, image.id)]


def test_removing_the_last_name_deletes_the_image_its_layers_and_untagged_parents(engine):
    base = engine.tag(engine.image(("base", 10)), "base")
    middle = engine.image(("m", 5), parent=base)
    top = engine.tag(engine.image(None, parent=middle), "app")
    assert remove(engine, "app") == ["app:latest", top.id, middle.id, middle.chain_id]
    assert [i.id for i in engine.images.list()] == [base.id]
    assert [e[0] for e in engine.seen()] == ["untag", "delete", "delete"]
    assert engine.garbage.collected == 1


def test_no_prune_keeps_the_parents(engine):
    base = engine.image(("base", 10))
    top = engine.tag(engine.image(None, parent=base), "app")
    assert remove(engine, "app", no_prune=True) == ["app:latest", top.id]
    assert engine.images.get(base.id)


def test_by_id_all_names_of_one_repository_are_removed(engine):
    image = engine.tag(engine.image(("a", 1)), "one")
    engine.images.record_digest("docker.io/library/one", sha256_of(b"m"), image.id)
    records = remove(engine, image.id[7:19])
    assert records == ["one:latest", f"one@{sha256_of(b'm')}", image.id, image.chain_id]


def test_by_id_several_repositories_need_force(engine):
    image = engine.tag(engine.image(("a", 1)), "one", "one2")
    short = image.id[7:19]
    assert message(engine, image.id) == (
        f"conflict: unable to delete {short} (must be forced) - "
        "image is referenced in multiple repositories"
    )
    assert remove(engine, short, force=True)[:2] == ["one2:latest", "one:latest"]


def test_a_name_that_a_container_uses_needs_force(engine):
    image = engine.tag(engine.image(("a", 1)), "one")
    engine.users.use(image, "c" * 64)
    assert message(engine, "one") == (
        'conflict: unable to remove repository reference "one" (must force) - container '
        f"cccccccccccc is using its referenced image {image.id[7:19]}"
    )
    assert remove(engine, "one", force=True)[:2] == ["one:latest", image.id]


def test_by_id_a_stopped_container_needs_force(engine):
    image = engine.tag(engine.image(("a", 1)), "one")
    engine.users.use(image, "c" * 64)
    assert message(engine, image.id) == (
        f"conflict: unable to delete {image.id[7:19]} (must be forced) - "
        "image is being used by stopped container cccccccccccc"
    )


@pytest.mark.parametrize("force", [False, True])
def test_by_id_a_running_container_cant_be_forced(engine, force):
    image = engine.tag(engine.image(("a", 1)), "one")
    engine.users.use(image, "c" * 64, running=True)
    assert message(engine, image.id, force=force) == (
        f"conflict: unable to delete {image.id[7:19]} (cannot be forced) - "
        "image is being used by running container cccccccccccc"
    )
    assert engine.images.list_tags(image.id)


def test_forced_removal_by_name_only_untags_the_image_of_a_running_container(engine):
    image = engine.tag(engine.image(("a", 1)), "one")
    engine.users.use(image, "c" * 64, running=True)
    assert remove(engine, "one", force=True) == ["one:latest"]
    assert engine.images.get(image.id)


@pytest.mark.parametrize("force", [False, True])
def test_images_with_children_are_retained(engine, force):
    base = engine.image(("a", 1))
    engine.tag(engine.image(None, parent=base), "app")
    assert message(engine, base.id, force=force) == (
        f"conflict: unable to delete {base.id[7:19]} (cannot be forced) - "
        "image has dependent child images"
    )


def test_digests_of_a_repository_are_removed_with_its_last_tag(engine):
    image = engine.tag(engine.image(("a", 1)), "reg.example/x:1", "reg.example/x:2", "other")
    digest = sha256_of(b"m")
    engine.images.record_digest("reg.example/x", digest, image.id)
    assert remove(engine, "reg.example/x:1") == ["reg.example/x:1"]
    assert remove(engine, "reg.example/x:2") == ["reg.example/x:2", f"reg.example/x@{digest}"]
    assert engine.images.get(image.id)


def test_by_digest(engine):
    image = engine.image(("a", 1))
    digest = sha256_of(b"m")
    engine.images.record_digest("reg.example/x", digest, image.id)
    records = remove(engine, f"reg.example/x@{digest}")
    assert records == [f"reg.example/x@{digest}", image.id, image.chain_id]


def test_shared_layers_arent_reported_as_deleted(engine):
    base = engine.tag(engine.image(("a", 1)), "base")
    engine.tag(engine.image(("a", 1), labels={"x": "y"}), "twin")
    assert remove(engine, "base") == ["base:latest", base.id]


def test_unknown_and_malformed_names(engine):
    with pytest.raises(NotFound, match=r"^No such image: nosuch:latest$"):
        remove(engine, "nosuch")
    with pytest.raises(InvalidArgument):
        remove(engine, "BAD")
    with pytest.raises(InvalidArgument, match=r"^image name cannot be blank$"):
        remove(engine, "")


def test_a_name_wins_over_an_id_that_begins_like_it(engine):
    image = engine.image(("a", 1))
    name = image.id[7:11]
    engine.tag(image, name, "other")
    assert remove(engine, name) == [f"{name}:latest"]


def test_prune_removes_only_unused_dangling_images(engine):
    named = engine.tag(engine.image(("n", 1)), "named")
    dangling = engine.image(("d", 100))
    used = engine.image(("u", 1000))
    engine.users.use(used, "c" * 64)
    report = prune(engine)
    assert [i.Deleted for i in report.ImagesDeleted] == [dangling.id, dangling.chain_id]
    assert report.SpaceReclaimed == 100
    assert {i.id for i in engine.images.list()} == {named.id, used.id}
    assert engine.log.list_history(0)[-1].attributes == {"reclaimed": "100"}


def test_prune_all_removes_every_image_without_a_container(engine):
    base = engine.tag(engine.image(("n", 1)), "base")
    app = engine.tag(engine.image(("d", 2), parent=base), "app", "app2")
    report = prune(engine, dangling=("false",))
    untagged = {item.Untagged for item in report.ImagesDeleted} - {""}
    assert untagged == {"app:latest", "app2:latest", "base:latest"}
    assert report.SpaceReclaimed == 3
    assert engine.images.list() == []
    assert app.id in {i.Deleted for i in report.ImagesDeleted}


def test_prune_reports_all_images_in_removal_order(engine):
    """Newest first; a layer goes with the last image that has it."""
    years = iter(range(2001, 2010))

    def add(*layers, **facts):
        return engine.image(*layers, created=f"{next(years)}-01-01T00:00:00Z", **facts)

    base = engine.tag(add(("base", 1)), "base")
    twin = engine.tag(add(("base", 1), ("twin", 2)), "twin:2", "reg.example/twin", "twin:1")
    app = engine.tag(add(("app", 4), parent=base), "app")
    used = engine.tag(add(("used", 8), parent=app), "used")
    late = engine.tag(add(("base", 1), ("twin", 2), ("late", 16)), "late")
    engine.users.use(used, "c" * 64)
    digest = sha256_of(b"m")
    engine.images.record_digest("docker.io/library/twin", digest, twin.id)
    report = prune(engine, dangling=("false",))
    assert [item.Untagged or item.Deleted for item in report.ImagesDeleted] == [
        *("late:latest", late.id, late.chain_id),
        "app:latest",  # stays, as another one is built on it
        *("twin:1", "twin:2", f"twin@{digest}", "reg.example/twin:latest"),
        *(twin.id, twin.chain_id),
        "base:latest",
    ]
    assert report.SpaceReclaimed == 18
    told = [(action, actor) for action, actor, _ in engine.seen()]
    names = [("untag", twin.id)] * 4
    assert told == [
        *(("untag", late.id), ("delete", late.id), ("untag", app.id)),
        *(*names, ("delete", twin.id), ("untag", base.id), ("prune", "")),
    ]
    assert {image.id for image in engine.images.list()} == {base.id, app.id, used.id}


def test_prune_also_removes_multi_platform_images(engine):
    first, arm, amd, last = (engine.image((text, 1)) for text in ("a", "b", "c", "d"))
    engine.tag(first, "first")
    engine.tag(last, "last")
    members = {sha256_of(image.id.encode()): image.id for image in (arm, amd)}
    engine.images.publish(sha256_of(b"top"), members, tags=[parse_reference("both")])
    report = prune(engine, dangling=("false",))
    untagged = {item.Untagged for item in report.ImagesDeleted} - {""}
    assert untagged == {"first:latest", "both:latest", "last:latest"}
    assert engine.images.list() == []
    assert report.SpaceReclaimed == 4


def test_prune_commits_for_many_images_at_once(engine, monkeypatch):
    for number in range(40):
        engine.tag(engine.image((str(number), 1)), f"name{number}")
    begun = []
    transaction = engine.database.transaction
    monkeypatch.setattr(engine.database, "transaction", lambda: (begun.append(1), transaction())[1])
    assert prune(engine, dangling=("false",)).SpaceReclaimed == 40
    assert len(begun) == 2


def test_prune_honors_label_filters_and_reports_nothing_if_nothing_matches(engine):
    keep = engine.image(("k", 1), labels={"keep": "1"})
    assert prune(engine, **{"label!": ("keep",)}).ImagesDeleted is None
    assert prune(engine, label=("keep=1",)).ImagesDeleted[0].Deleted == keep.id


def test_prune_keeps_images_of_the_build_cache(engine):
    """Of the steps below an old result, too; what no build finds any more goes."""

    def add(text, parent=None):
        config = encode(ImageSpec(architecture="amd64", os="linux", comment=text))
        return engine.images.add(config, (), size_bytes=0, built_here=True, parent=parent)

    lost = add("lost")
    step = add("step")
    result = engine.tag(add("result", step.id), "app")
    engine.images.untag(parse_reference("app"))
    engine.spared.list_cached = lambda: [step.id, result.id]
    assert {record.Deleted for record in prune(engine).ImagesDeleted} == {lost.id, result.id}
    engine.spared.list_cached = tuple
    assert [record.Deleted for record in prune(engine).ImagesDeleted] == [step.id]


@pytest.mark.parametrize("filters", [{"nosuch": ("x",)}, {"dangling": ("x",)}, {"until": ("x",)}])
def test_prune_refuses_bad_filters(engine, filters):
    with pytest.raises(InvalidArgument):
        prune(engine, **filters)
