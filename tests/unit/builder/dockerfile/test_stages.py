"""Dockerfiles to typed instructions, and the texts of their mistakes: Docker's."""

import pytest

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.lexer import MOST_INSTRUCTIONS
from sampan.builder.dockerfile.source import BadInstruction, DockerfileSyntax
from sampan.builder.dockerfile.stages import TargetNotFound, parse_dockerfile, parse_trigger
from sampan.errors import InvalidArgument
from unit.builder.tables import read_table


@pytest.mark.parametrize(("text", "message"), read_table("mistakes.txt"))
def test_mistake(text, message):
    with pytest.raises(InvalidArgument) as caught:
        parse_dockerfile(text)
    assert caught.value.message == message


def only(text):
    (instruction,) = parse_dockerfile(f"FROM b\n{text}\n").stages[0].instructions
    return instruction


def test_continuations_join_without_a_blank_and_comments_vanish():
    found = only("RUN a \\\n  # gone\n  && b")
    assert found.text == "RUN a   && b"
    assert (found.where.first_line, found.where.last_line) == (2, 4)


@pytest.mark.parametrize(
    ("text", "words", "shell_form"),
    [
        ('RUN ["a", "b c"]', ("a", "b c"), False),
        ("RUN ['a']", ("['a']",), True),
        ('RUN [ "a",', ('[ "a",',), True),
        ("RUN", (), True),
        ("CMD  echo  $x ", ("echo  $x",), True),
    ],
)
def test_exec_and_shell_form(text, words, shell_form):
    assert only(text).command == kinds.ProgramLine(words, shell_form)


def test_env_forms():
    assert only("ENV a=b \"c d\"='e f' g=h\\ i").pairs == (
        ("a", "b"),
        ('"c d"', "'e f'"),
        ("g", "h\\ i"),
    )
    assert only("ENV A B  c").pairs == (("A", "B  c"),)


def test_healthcheck_flags():
    found = only("HEALTHCHECK --interval=1m30s --retries=2 CMD curl x")
    assert found.interval_ns == 90_000_000_000
    assert found.retries == 2
    assert found.command == kinds.ProgramLine(("curl x",), shell_form=True)


def test_copy_flags_and_json():
    found = only('COPY --from=one --chown=7:8 ["a b", "/c d/"]')
    assert (found.from_stage, found.chown) == ("one", "7:8")
    assert (found.sources, found.destination) == (("a b",), "/c d/")


def test_heredocs_in_order():
    found = only('COPY <<A <<-"B" /x/\none $v\nA\n\ttwo\n\tB')
    assert [(doc.name, doc.body, doc.expand) for doc in found.heredocs] == [
        ("A", "one $v\n", True),
        ("B", "two\n", False),
    ]


def test_onbuild_keeps_the_text():
    found = only("ONBUILD  RUN --x   echo  a")
    assert found.expression == "RUN --x   echo  a"
    with pytest.raises(BadInstruction):
        parse_trigger(found.expression)


def test_targets():
    parsed = parse_dockerfile("FROM a AS One\nFROM b\nFROM c AS two\n")
    assert parsed.up_to("") == 2
    assert parsed.up_to("ONE") == 0
    assert parsed.up_to("1") == 1
    with pytest.raises(TargetNotFound, match='target stage "x" could not be found'):
        parsed.up_to("x")


def test_only_needed_stages():
    parsed = parse_dockerfile(
        "FROM a AS base\nFROM x AS unused\nFROM base AS mid\nFROM y\nCOPY --from=2 /a /b\n"
    )
    bases = [stage.base.base for stage in parsed.stages]
    assert [stage.index for stage in parsed.needed(3, bases)] == [0, 2, 3]


def test_stage_name_hides_a_later_image_only():
    parsed = parse_dockerfile("FROM one AS x\nFROM two AS one\nFROM one\n")
    assert parsed.find_earlier("one", 0) is None
    assert parsed.find_earlier("one", 2).index == 1


def test_bytes_that_are_not_utf8_stay_out_of_what_is_read():
    """Read with `surrogateescape`, as the engine does."""
    text = b'FROM a\nLABEL who="J\xfcrgen"\nCOPY <<E /f\n\xfc\nE\n'.decode(
        "utf-8", "surrogateescape"
    )
    label, copy = parse_dockerfile(text).stages[0].instructions
    assert label.pairs == (("who", '"J\ufffdrgen"'),)
    assert copy.heredocs[0].body == "\udcfc\n"


@pytest.mark.parametrize("line", [b"RUN echo \xfc", b"COPY \xfc /", b"RUN <<E\n\xfc\nE"])
def test_commands_and_paths_must_be_utf8(line):
    with pytest.raises(DockerfileSyntax, match="invalid UTF-8"):
        parse_dockerfile((b"FROM a\n" + line + b"\n").decode("utf-8", "surrogateescape"))


def test_a_file_in_utf16_is_told_in_words_that_can_be_sent():
    text = "FROM a\n".encode("utf-16").decode("utf-8", "surrogateescape")
    with pytest.raises(BadInstruction, match="unknown instruction") as caught:
        parse_dockerfile(text)
    assert caught.value.message.encode()


def test_a_file_of_too_many_instructions_is_refused():
    text = "FROM b\n# why\n" + "LABEL a=1\n" * MOST_INSTRUCTIONS
    assert len(parse_dockerfile(text[:-10]).nodes) == MOST_INSTRUCTIONS
    with pytest.raises(DockerfileSyntax, match="more than 2000 instructions"):
        parse_dockerfile(text)


def test_the_nearest_stage_above_has_the_name():
    file = parse_dockerfile("FROM a AS x\nFROM b AS X\nFROM x AS y\n")
    found = [file.find_earlier("X", before) for before in range(4)]
    assert [stage and stage.index for stage in found] == [None, 0, 1, 1]


def test_a_line_that_is_too_long_is_refused():
    with pytest.raises(DockerfileSyntax, match="line greater than maximum allowed size of 65535"):
        parse_dockerfile(f"FROM b\nRUN {'x' * 70000}\n")
