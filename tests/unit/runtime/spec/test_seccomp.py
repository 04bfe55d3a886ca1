import errno
import json
import operator
import struct
from pathlib import Path

import pytest

from sampan.errors import InvalidArgument
from sampan.linux.seccomp import compile_filter
from sampan.runtime.spec.seccomp import (
    CRUN_ANNOTATION,
    SeccompPrograms,
    check_profile,
    load_default_profile,
    parse_profile,
    resolve_profile,
)
from sampan.runtime.spec.spec_builder import load_defaults

HERE = Path(__file__).parent


def resolved(machine="x86_64", *, more=()):
    return resolve_profile(
        load_default_profile(),
        machine=machine,
        capabilities={*load_defaults()["capabilities"], *more},
        kernel=(5, 10),
    )


@pytest.mark.parametrize(("machine", "name"), [("x86_64", "amd64"), ("aarch64", "arm64")])
def test_default_profile_resolves_to_the_known_object(machine, name):
    golden = json.loads((HERE / f"seccomp-resolved-{name}.json").read_text())
    profile = resolved(machine)
    assert profile["architectures"] == golden["architectures"]
    assert profile["syscalls"] == golden["syscalls"]


def test_capabilities_allow_additional_system_calls():
    def names(profile):
        return {n for rule in profile["syscalls"] if "args" not in rule for n in rule["names"]}

    assert "mount" not in names(resolved())
    assert "mount" in names(resolved(more=("CAP_SYS_ADMIN",)))


def test_an_invalid_profile_is_refused():
    with pytest.raises(InvalidArgument):
        check_profile("[]")
    with pytest.raises(InvalidArgument):
        check_profile("{")


@pytest.mark.parametrize(
    ("more", "text"),
    [
        ({"architectures": ["a"], "archMap": [{"architecture": "a"}]}, "both 'architectures' and"),
        ({"syscalls": [{"name": "a", "names": ["b"], "action": "x"}]}, "both 'name' and 'names'"),
        ({"syscalls": [{"action": "x"}]}, "names no system call"),
        ({"syscalls": ["mkdir"]}, "Decoding seccomp profile failed"),
        ({"syscalls": [{"name": "a", "action": "x", "includes": {"minKernel": "y"}}]}, "failed"),
    ],
)
def test_a_profile_that_contradicts_itself_is_refused(more, text):
    with pytest.raises(InvalidArgument, match=text):
        check_profile(json.dumps({"defaultAction": "SCMP_ACT_ALLOW", **more}))


def test_all_profile_fields_are_preserved():
    rule = {"names": ["mkdir"], "action": "SCMP_ACT_ERRNO", "errnoRet": 0}
    more = {"defaultErrnoRet": 38, "flags": ["SECCOMP_FILTER_FLAG_LOG"], "listenerPath": "/x"}
    profile = parse_profile(
        json.dumps({"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [rule], **more})
    )
    resolved_profile = resolve_profile(profile, machine="x86_64", capabilities=(), kernel=(6, 1))
    assert resolved_profile["syscalls"] == [rule]
    assert {key: resolved_profile[key] for key in more} == more


def test_programs_are_whole_instructions_and_differ_by_profile():
    first = compile_filter(resolved())
    two = compile_filter(resolved(more=("CAP_SYS_ADMIN",)))
    assert len(first) % 8 == 0
    assert first != two


def test_annotate_adds_the_program_once_and_only_where_there_is_a_profile(tmp_path):
    programs = SeccompPrograms()
    config = tmp_path / "config.json"
    config.write_text(json.dumps({"linux": {"seccomp": resolved()}}))
    programs.annotate_config(config)
    first = config.read_bytes()
    assert CRUN_ANNOTATION in json.loads(first)["annotations"]
    programs.annotate_config(config)
    assert config.read_bytes() == first
    config.write_text(json.dumps({"linux": {}}))
    programs.annotate_config(config)
    assert json.loads(config.read_text()) == {"linux": {}}


def test_a_profile_that_cannot_be_compiled_is_left_to_the_runtime(tmp_path):
    config = tmp_path / "config.json"
    profile = {"defaultAction": "SCMP_ACT_NOTIFY", "syscalls": []}
    config.write_text(json.dumps({"linux": {"seccomp": profile}}))
    SeccompPrograms().annotate_config(config)
    assert json.loads(config.read_text()) == {"linux": {"seccomp": profile}}


# <linux/audit.h>
X86_64 = 0xC000003E
X86 = 0x40000003
ARM64 = 0xC00000B7
ARM = 0x40000028
# <linux/seccomp.h>
ALLOW = 0x7FFF0000
ERRNO = 0x00050000


def answer(program, architecture, number, argument=0):
    """Return the filter's verdict on a system call; all arguments but the first are zero."""
    words = {0: number, 4: architecture, 16: argument & 0xFFFFFFFF, 20: argument >> 32}
    steps = list(struct.iter_unpack("=HBBI", program))
    at = word = 0
    while True:
        code, if_true, if_false, value = steps[at]
        at += 1
        match code:
            case 0x20:
                word = words.get(value, 0)
            case 0x54:
                word &= value
            case 0x05:
                at += value
            case 0x06:
                return value
            case _:
                compare = {0x15: operator.eq, 0x25: operator.gt, 0x35: operator.ge}[code]
                at += if_true if compare(word, value) else if_false


@pytest.mark.parametrize(
    ("machine", "architecture", "read", "refused"),
    [
        ("x86_64", X86_64, 0, 175),
        ("x86_64", X86_64, 1 << 30, (1 << 30) + 175),  # x32
        ("x86_64", X86, 3, 128),
        ("aarch64", ARM64, 63, 105),
        ("aarch64", ARM, 3, 128),
    ],
)
def test_system_calls_newer_than_the_profile_are_not_implemented(
    machine, architecture, read, refused
):
    program = compile_filter(resolved(machine))
    newest = (read & 1 << 30) + 600
    assert answer(program, architecture, read) == ALLOW
    assert answer(program, architecture, refused) == ERRNO | errno.EPERM  # init_module
    assert answer(program, architecture, newest) == ERRNO | errno.ENOSYS


def test_a_default_allow_profile_allows_newer_system_calls():
    rule = {"names": ["mkdir"], "action": "SCMP_ACT_ERRNO"}
    profile = {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule]}
    program = compile_filter({**profile, "architectures": ["SCMP_ARCH_X86_64"]})
    assert answer(program, X86_64, 600) == ALLOW


@pytest.mark.parametrize(
    ("machine", "architecture", "socket", "personality", "clone"),
    [("x86_64", X86_64, 41, 135, 56), ("aarch64", ARM64, 198, 92, 220)],
)
def test_upper_bits_that_the_kernel_ignores_bypass_no_rule(
    machine, architecture, socket, personality, clone
):
    program = compile_filter(resolved(machine))
    # AF_ALG, AF_VSOCK, ADDR_NO_RANDOMIZE and CLONE_NEWUSER
    for number, value in [(socket, 38), (socket, 40), (personality, 0x40000), (clone, 0x10000000)]:
        for upper in (0, 1 << 32, 0xFFFFFFFF << 32):
            assert answer(program, architecture, number, upper | value) == ERRNO | errno.EPERM
    for family in set(range(46)) - {38, 40}:
        assert answer(program, architecture, socket, family) == ALLOW
