"""Steps as a document: what goes out, and what is taken of what comes in."""

import base64
import json
import zlib
from types import SimpleNamespace

import msgspec
import pytest

from sampan.builder.cache import document as cache_document
from sampan.builder.cache.document import (
    INLINE_KEY,
    BadCacheDocument,
    embed_steps,
    extract_inline_cache,
    list_new_layers,
    make_cache_document,
    select_final_steps,
)
from sampan.builder.cache.imports import check_extends_base
from sampan.builder.cache.keys import StepLocation, make_cache_key
from sampan.builder.cache.records import SolvedStep
from sampan.builder.results import ImageState
from sampan.oci import image_config
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import sha256_of
from sampan.oci.image_config import History, ImageSpec, RootFS


def layer(name, *, compressed=False):
    digest = sha256_of(f"{name}{compressed}".encode())
    return Descriptor(mediaType="application/vnd.oci.image.layer.v1.tar", digest=digest, size=3)


def spec(*names, empty=0):
    history = [History(created_by=name) for name in names]
    history += [History(created_by="ENV", empty_layer=True)] * empty
    diff_ids = tuple(sha256_of(name.encode()) for name in names)
    return ImageSpec(rootfs=RootFS(diff_ids=diff_ids), history=tuple(history))


@pytest.fixture
def world(store):
    """base <- one <- two(ENV); other stage: base <- three."""

    def add(*names, empty=0):
        config = image_config.encode(spec(*names, empty=empty))
        return store.images.add(config, tuple(map(layer, names)), size_bytes=0)

    base = add("base")
    first = add("base", "one")
    three = add("base", "three")
    two = add("base", "one", empty=1)
    steps = [
        SolvedStep(make_cache_key("exec", below.id, n=image.id), StepLocation(), ImageState(image))
        for image, below in ((first, base), (two, first), (three, base))
    ]
    read = store.content.read
    return SimpleNamespace(base=base, one=first, two=two, three=three, steps=steps, read=read)


def test_document_has_the_layers_that_steps_made_and_not_those_of_the_base(world):
    layers = {layer.diff_id: layer.blob for layer in list_new_layers(world.steps)}
    document = make_cache_document(world.steps, layers, world.read)
    assert document.layers == (layer("one"), layer("three"))
    assert [step.layer for step in document.steps] == [0, None, 1]
    assert [step.base for step in document.steps] == [world.base.id, world.one.id, world.base.id]
    results = [sha256_of(step.config.encode()) for step in document.steps]
    assert results == [world.one.id, world.two.id, world.three.id]
    assert cache_document.decode(cache_document.encode(document)) == document


def test_min_has_the_steps_of_the_results_and_of_no_other_stage(world):
    def choose(*results):
        chosen = select_final_steps(list(map(ImageState, results)), world.steps)
        return [step.result.image for step in chosen]

    with_cache_inside = SimpleNamespace(id=sha256_of(b"inside"), parent=world.two.id)
    assert choose(world.two) == choose(with_cache_inside) == [world.one, world.two]
    assert choose(world.one, world.three) == [world.one, world.three]


def test_inline_cache_is_read_from_the_config_with_its_original_layers(world):
    assert extract_inline_cache(world.read(world.two.id), world.two.layers) is None
    config = embed_steps(world.two, world.steps[:2], world.read)
    assert image_config.decode(config) == world.two.spec
    pulled = (layer("base", compressed=True), layer("one", compressed=True))
    document = extract_inline_cache(config, pulled)
    assert [step.layer for step in document.steps] == [1, None]
    assert document.layers == pulled


@pytest.mark.parametrize(
    ("packed", "said"),
    [
        ("no base64 ###", None),
        (base64.b64encode(b"no zlib").decode(), None),
        (zlib.compress(b"{").hex(), None),
        (base64.b64encode(zlib.compress(b" " * 100_000)).decode(), "too large"),
    ],
)
def test_broken_inline_cache_is_refused(monkeypatch, packed, said):
    monkeypatch.setattr(cache_document, "MAX_BYTES", 1000)
    with pytest.raises(BadCacheDocument, match=said):
        extract_inline_cache(json.dumps({INLINE_KEY: packed}).encode(), ())


def test_documents_of_other_kinds_are_refused():
    step = {"key": "k", "config": "{}", "layer": 1}
    for wrong in (b"[]", b"{", b'{"version": 9}', json.dumps({"steps": [step]}).encode()):
        with pytest.raises(BadCacheDocument):
            cache_document.decode(wrong)


def test_a_step_must_extend_its_parent(world):
    layers = [layer("base"), layer("one")]
    check_extends_base(world.one.spec, layers, world.base)
    with pytest.raises(BadCacheDocument, match="don't match"):
        check_extends_base(world.one.spec, layers[:1], world.base)
    with pytest.raises(BadCacheDocument, match="layers don't continue"):
        check_extends_base(spec("evil", "one"), layers, world.base)
    with pytest.raises(BadCacheDocument, match="layers don't continue"):
        check_extends_base(spec("base", "one", "more"), [*layers, layer("more")], world.base)
    forged = msgspec.structs.replace(world.one.spec, history=(History(created_by="x"),) * 2)
    with pytest.raises(BadCacheDocument, match="history doesn't continue"):
        check_extends_base(forged, layers, world.base)
