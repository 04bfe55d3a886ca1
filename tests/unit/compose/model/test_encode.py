from sampan.compose.model.encode import to_json, to_yaml


def test_empty_keys_and_keys_up_to_128_bytes_are_written_as_simple_keys():
    assert to_yaml({"": "x", "k" * 128: "y"}) == f'"": x\n{"k" * 128}: "y"\n'
    assert to_yaml({"k" * 129: "z"}) == f"? {'k' * 129}\n: z\n"
    assert to_yaml({"é" * 65: "z"}) == f"? {'é' * 65}\n: z\n"


def test_lines_with_tabs_are_a_literal_block_too():
    assert to_yaml({"a": "if x; then\n\techo\nfi\n"}) == "a: |\n  if x; then\n  \techo\n  fi\n"
    assert to_yaml({"a": "one\ttab"}) == 'a: "one\\ttab"\n'


def test_bytes_that_are_not_utf_8_are_written_as_go_writes_them():
    text = b"a\xfcb".decode("utf-8", "surrogateescape")
    assert to_yaml({"SH": text}) == "SH: !!binary Yfxi\n"
    assert to_json({"SH": text}, compact=True) == '{"SH":"a\\ufffdb"}'
