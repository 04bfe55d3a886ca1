"""Names that the client gives a meaning."""

from sampan.builder.named_contexts import ContextImage, NamedSources


def test_names_match_in_every_spelling():
    meaning = ContextImage("other")
    sources = NamedSources({"Alpine": meaning})
    for name in ("alpine", "ALPINE", "alpine:latest", "docker.io/library/alpine"):
        assert sources.find(name) is meaning
    assert sources.find("alpine:3") is None


def test_names_that_are_not_image_references_match_literally():
    meaning = ContextImage("other")
    assert NamedSources({"a b": meaning}).find("A b") is meaning
    assert NamedSources({}).find("a") is None
