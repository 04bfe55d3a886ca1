"""Dockerfiles to typed instructions, and the texts of their mistakes: Docker's."""

import pytest

from sampan.builder.dockerfile import instructions as kinds
from sampan.builder.dockerfile.lexer import MAX_INSTRUCTIONS
from sampan.builder.dockerfile.source import BadInstruction, DockerfileSyntax
from sampan.builder.dockerfile.stages import (
    StepNumbers,
    TargetNotFound,
    parse_dockerfile,
    parse_trigger,
)
from sampan.errors import InvalidArgument
from unit.builder.tables import read_table


@pytest.mark.parametrize(("text", "message"), read_table("mistakes.txt"))
def test_an_invalid_dockerfile_is_refused(text, message):
    with pytest.raises(InvalidArgument) as caught:
        parse_dockerfile(text)
    assert caught.value.message == message


def only(text):
    (instruction,) = parse_dockerfile(f"FROM b\n{text}\n").stages[0].instructions
    return instruction


def test_continuations_join_without_a_blank_and_comments_vanish():
    instruction = only("RUN a \\\n  # gone\n  && b")
    assert instruction.text == "RUN a   && b"
    assert (instruction.where.first_line, instruction.where.last_line) == (2, 4)


def test_env_forms():
    instruction = only("ENV a=b \"c d\"='e f' g=h\\ i")
    assert instruction.pairs == (("a", "b"), ('"c d"', "'e f'"), ("g", "h\\ i"))
    assert only("ENV A B  c").pairs == (("A", "B  c"),)


def test_healthcheck_flags():
    instruction = only("HEALTHCHECK --interval=1m30s --retries=2 CMD curl x")
    assert instruction.interval_ns == 90_000_000_000
    assert instruction.retries == 2
    assert instruction.command == kinds.ProgramLine(("curl x",), shell_form=True)


def test_copy_flags_and_json():
    instruction = only('COPY --from=one --chown=7:8 ["a b", "/c d/"]')
    assert (instruction.from_stage, instruction.chown) == ("one", "7:8")
    assert (instruction.sources, instruction.destination) == (("a b",), "/c d/")


def test_onbuild_keeps_the_text():
    instruction = only("ONBUILD  RUN --x   echo  a")
    assert instruction.expression == "RUN --x   echo  a"
    with pytest.raises(BadInstruction):
        parse_trigger(instruction.expression)


def test_targets():
    parsed = parse_dockerfile("FROM a AS One\nFROM b\nFROM c AS two\n")
    assert parsed.resolve_target("") == 2
    assert parsed.resolve_target("ONE") == 0
    assert parsed.resolve_target("1") == 1
    with pytest.raises(TargetNotFound, match='target stage "x" could not be found'):
        parsed.resolve_target("x")


@pytest.mark.parametrize(
    ("text", "needed"),
    [
        ("FROM a AS base\nFROM x AS unused\nFROM base\nFROM y\nCOPY --from=2 a b", [0, 2, 3]),
        ("FROM a\nFROM b AS B\nRUN --mount=from=0,dst=/x y\nFROM c\nCOPY --from=b a b", [0, 1, 2]),
        ("FROM a\nFROM b AS Two\nCOPY --from=0 a b\nFROM d", [2]),
    ],
)
def test_only_needed_stages(text, needed):
    parsed = parse_dockerfile(text)
    bases = [stage.base.base for stage in parsed.stages]
    assert [stage.index for stage in parsed.list_required_stages(needed[-1], bases)] == needed


def test_stage_name_hides_a_later_image_only():
    parsed = parse_dockerfile("FROM one AS x\nFROM two AS one\nFROM one\n")
    assert parsed.find_earlier("one", 0) is None
    assert parsed.find_earlier("one", 2).index == 1


def test_non_utf8_bytes_do_not_reach_the_parsed_result():
    """Read with `surrogateescape`, as the engine does."""
    text = 'FROM a\nLABEL who="J\udcfcrgen"\nCOPY <<E /f\n\udcfc\nE\n'
    label, copy = parse_dockerfile(text).stages[0].instructions
    assert label.pairs == (("who", '"J\ufffdrgen"'),)
    assert copy.heredocs[0].body == "\udcfc\n"


@pytest.mark.parametrize("line", [b"RUN echo \xfc", b"COPY \xfc /", b"RUN <<E\n\xfc\nE"])
def test_commands_and_paths_must_be_utf8(line):
    with pytest.raises(DockerfileSyntax, match="invalid UTF-8"):
        parse_dockerfile((b"FROM a\n" + line + b"\n").decode("utf-8", "surrogateescape"))


def test_a_utf16_file_is_reported_with_an_encodable_message():
    text = "FROM a\n".encode("utf-16").decode("utf-8", "surrogateescape")
    with pytest.raises(BadInstruction, match="unknown instruction") as caught:
        parse_dockerfile(text)
    assert caught.value.message.encode()


def test_a_file_of_too_many_instructions_is_refused():
    text = "FROM b\n# why\n" + "LABEL a=1\n" * MAX_INSTRUCTIONS
    assert len(parse_dockerfile(text[:-10]).nodes) == MAX_INSTRUCTIONS
    with pytest.raises(DockerfileSyntax, match="more than 2000 instructions"):
        parse_dockerfile(text)


def test_a_stage_name_resolves_to_the_nearest_preceding_stage():
    file = parse_dockerfile("FROM a AS x\nFROM b AS X\nFROM x AS y\n")
    earlier = [file.find_earlier("X", before) for before in range(4)]
    assert [stage and stage.index for stage in earlier] == [None, 0, 1, 1]


def test_a_line_that_is_too_long_is_refused():
    with pytest.raises(DockerfileSyntax, match="line greater than maximum allowed size of 65535"):
        parse_dockerfile(f"FROM b\nRUN {'x' * 70000}\n")


@pytest.mark.parametrize(
    ("text", "places"),
    [
        ("FROM a\nENV x=y\nCOPY f /\nCMD z\nRUN true\n", ["[1/3]", "", "[2/3]", "", "[3/3]"]),
        (
            "FROM a AS one\nRUN x\nFROM one\nWORKDIR /w\nFROM scratch\nCOPY --from=one / /\n",
            ["[one 1/2]", "[one 2/2]", "", "[stage-1 1/1]", "", "[stage-2 1/1]"],
        ),
    ],
)
def test_only_steps_that_create_files_are_numbered_and_base_stages_are_not(text, places):
    file = parse_dockerfile(text)
    numbers = StepNumbers(file, [stage.base.base for stage in file.stages])
    steps = [step for stage in file.stages for step in (stage.base, *stage.instructions)]
    assert list(map(numbers.get_prefix, steps)) == places
