import asyncio

import pytest

from sampan.errors import InvalidArgument, NotFound
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import ImageSpec, encode
from sampan.oci.reference import parse_reference
from sampan.store.metadata import Documents
from sampan.wire.filters import Filters
from sampan.wire.images import adapt_summary


def listed(engine, *, filters=None, **options):
    return asyncio.run(engine.listing.list(filters=Filters(filters or {}), **options))


def names(engine, **options):
    return [tuple(item.RepoTags) for item in listed(engine, **options)]


def test_intermediate_images_are_shown_only_with_all(engine):
    base = engine.tag(engine.image(("a", 1)), "base")
    middle = engine.image(None, parent=base)
    engine.tag(engine.image(None, parent=middle, labels={"x": "y"}), "app")
    assert set(names(engine)) == {("app:latest",), ("base:latest",)}
    assert len(names(engine, all_=True)) == 3


def test_newest_comes_first_and_fields_are_filled(engine):
    engine.tag(engine.image(("a", 7), created="2026-01-01T00:00:00Z"), "old")
    new = engine.tag(
        engine.image(("b", 8), created="2026-01-02T00:00:00Z", labels={"k": "v"}), "new"
    )
    first, second = listed(engine)
    assert (first.RepoTags, second.RepoTags) == (["new:latest"], ["old:latest"])
    assert (first.Id, first.Size, first.Created) == (new.id, 8, 1767312000)
    assert first.Labels == {"k": "v"}
    assert (second.Labels, second.SharedSize, second.Containers) == (None, -1, -1)


def test_manifests_are_shown_when_asked_for(engine):
    image = engine.tag(engine.image(("a", 7)), "x")
    engine.users.use(image, "c1")
    assert listed(engine)[0].Manifests is None
    ((manifest,),) = [row.Manifests for row in listed(engine, manifests=True)]
    assert (manifest.ID, manifest.Kind, manifest.Size["Total"]) == (image.id, "image", 7)
    assert manifest.ImageData.Platform.architecture == "amd64"
    assert manifest.ImageData.Size == {"Unpacked": 7}


def test_reference_filter_narrows_images_and_names(engine):
    image = engine.tag(engine.image(("a", 1)), "foo/bar:one", "foo/bar:two", "other")
    digest = sha256_of(b"m")
    engine.images.record_digest("docker.io/foo/bar", digest, image.id)
    (summary,) = listed(engine, filters={"reference": ("foo/bar:o*",)})
    assert (summary.RepoTags, summary.RepoDigests) == (["foo/bar:one"], [])
    (summary,) = listed(engine, filters={"reference": ("foo/*",)})
    assert summary.RepoDigests == [f"foo/bar@{digest}"]
    assert names(engine, filters={"reference": ("foo",)}) == []


def test_an_invalid_filter_is_refused_even_without_images(engine):
    with pytest.raises(InvalidArgument, match=r"invalid filter 'dangling=\[a\]'"):
        listed(engine, filters={"dangling": ("a",)})


def test_a_reference_filter_may_have_many_stars(engine):
    engine.tag(engine.image(("a", 1)), "a" * 100)
    assert names(engine, filters={"reference": ("*a" * 14 + "*b",)}) == []


@pytest.mark.parametrize("bad", ["[bad", "a[", "a\\", "[b-a]", "[]"])
def test_a_malformed_pattern_is_refused(engine, bad):
    engine.tag(engine.image(("a", 1)), "x")
    with pytest.raises(InvalidArgument, match="syntax error in pattern"):
        listed(engine, filters={"reference": (bad,)})


@pytest.mark.parametrize(
    ("pattern", "matches"),
    [
        *(("b?sybox", True), ("b[t-v]sybox", True), ("b[^u]sybox", False), ("*/busybox", False)),
        *(("docker.io/library/busybox", True), ("docker.io/library/b*:latest", True)),
        *(("docker.io/busybox", False), ("*/*/busybox", False)),
    ],
)
def test_patterns_follow_go_syntax(engine, pattern, matches):
    engine.tag(engine.image(("a", 1)), "busybox")
    assert bool(listed(engine, filters={"reference": (pattern,)})) is matches


def test_dangling(engine):
    engine.tag(engine.image(("a", 1)), "named")
    nameless = engine.image(("b", 1))
    by_digest = engine.image(("c", 1))
    engine.images.record_digest("docker.io/x/y", sha256_of(b"m"), by_digest.id)
    image_ids = {item.Id for item in listed(engine, filters={"dangling": ("true",)})}
    assert image_ids == {nameless.id, by_digest.id}
    image_ids = {item.Id for item in listed(engine, filters={"dangling": ("false",)})}
    assert nameless.id not in image_ids
    assert len(image_ids) == 2


def test_before_since_until_and_labels(engine):
    for day in (1, 2, 3):
        facts = {"created": f"2026-01-0{day}T00:00:00Z", "labels": {"d": str(day)}}
        engine.tag(engine.image((str(day), 1), **facts), f"day{day}")
    assert names(engine, filters={"before": ("day2",)}) == [("day1:latest",)]
    assert names(engine, filters={"since": ("day2",)}) == [("day3:latest",)]
    assert names(engine, filters={"until": ("2026-01-01T12:00:00Z",)}) == [("day1:latest",)]
    assert names(engine, filters={"label": ("d=2",)}) == [("day2:latest",)]
    with pytest.raises(NotFound, match="No such image: nosuch:latest"):
        listed(engine, filters={"before": ("nosuch",)})


@pytest.mark.parametrize("filters", [{"nosuch": ("x",)}, {"dangling": ("x",)}])
def test_bad_filters_are_refused(engine, filters):
    engine.tag(engine.image(("a", 1)), "x")
    with pytest.raises(InvalidArgument, match=r"(?i)invalid filter"):
        listed(engine, filters=filters)


def test_shared_size_and_containers_are_counted_when_asked(engine):
    base = engine.tag(engine.image(("a", 100)), "base")
    engine.tag(engine.image(("b", 5), parent=base), "app")
    engine.users.use(base, "c" * 64)
    summaries = {i.RepoTags[0]: i for i in listed(engine, shared_size=True, containers=True)}
    assert summaries["base:latest"].SharedSize == 100
    assert summaries["app:latest"].SharedSize == 100
    assert summaries["base:latest"].Containers == 1
    assert summaries["app:latest"].Containers == 0


def test_older_api_versions_return_their_original_fields(engine):
    engine.image(("a", 3))
    (summary,) = listed(engine)
    assert adapt_summary((1, 51), summary)["RepoTags"] == []
    old = adapt_summary((1, 41), summary)
    assert (old["RepoTags"], old["RepoDigests"]) == (["<none>:<none>"], ["<none>@<none>"])
    assert old["VirtualSize"] == 3


def test_build_step_images_belong_to_the_build_cache(engine):
    config = encode(ImageSpec(architecture="amd64", os="linux", comment="a step"))
    step = engine.images.add(config, (), size_bytes=0, built_here=True)
    assert step.id not in [row.Id for row in listed(engine)]
    assert step.id in [row.Id for row in listed(engine, all_=True)]
    Documents(engine.database, "buildcache").put(f"result:{step.id}", b"{}")
    engine.images.reclaim(step.id)  # as `BuildCache.keep_result` does
    assert step.id in [row.Id for row in listed(engine)]


def test_an_image_for_several_platforms_is_one_row(engine):
    images = [
        engine.tag(engine.image((name, 5), created=f"2026-01-0{number}T00:00:00Z"), name)
        for number, name in enumerate(("one", "two"), 1)
    ]
    manifests = {f"sha256:{number}".ljust(71, "0"): image.id for number, image in enumerate(images)}
    top = "sha256:" + "e" * 64
    for name in ("one", "two"):
        engine.images.untag(parse_reference(name))
    engine.images.publish(top, manifests, tags=[parse_reference("both")])
    (row,) = listed(engine)
    assert (row.RepoTags, row.Size) == (["both:latest"], 10)


def test_the_query_count_does_not_grow_with_the_number_of_images(engine, monkeypatch):
    asked = []
    query = engine.database.query
    monkeypatch.setattr(engine.database, "query", lambda *args: asked.append(1) or query(*args))

    def count_questions():
        listed(engine)  # counts the new images
        asked.clear()
        listed(engine)
        return len(asked)

    engine.tag(engine.image(("a", 1)), "first")
    before = count_questions()
    for number in range(20):
        engine.tag(engine.image((f"b{number}", 1)), f"more{number}")
    assert len(listed(engine)) == 21
    assert count_questions() == before
