"""Patterns that wait until they are needed."""

import re

from sampan.lib.text.lazy_regex import LazyPattern, compile_lazily


def test_a_pattern_is_compiled_by_its_first_use(monkeypatch):
    compiled = []
    compile_now = re.compile
    monkeypatch.setattr(re, "compile", lambda *given: compiled.append(given) or compile_now(*given))
    pattern = compile_lazily("A+", re.IGNORECASE)
    assert isinstance(pattern, LazyPattern)
    assert not compiled
    assert [bool(pattern.fullmatch(text)) for text in ("aaa", "b")] == [True, False]
    assert compiled == [("A+", re.IGNORECASE)]
