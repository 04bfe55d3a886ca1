"""Seccomp filters compiled by libseccomp, the library that the OCI runtimes use themselves.

The input is an OCI `linux.seccomp` object, the output the raw program for seccomp(2). System calls
that the library doesn't know are left out, as the runtimes do.

System calls newer than any in the profile fail with ENOSYS, as with runc, so that programs fall
back to older calls. They would treat EPERM, which libseccomp's filters return, as fatal.
"""

import ctypes
import errno
import os
import struct
from typing import Any

from sampan.errors import Internal, Unsupported
from sampan.lib import dependencies
from sampan.linux import libc

# <seccomp.h>
_ACTIONS = {
    "SCMP_ACT_KILL": 0x00000000,
    "SCMP_ACT_KILL_THREAD": 0x00000000,
    "SCMP_ACT_KILL_PROCESS": 0x80000000,
    "SCMP_ACT_TRAP": 0x00030000,
    "SCMP_ACT_ERRNO": 0x00050000,
    "SCMP_ACT_TRACE": 0x7FF00000,
    "SCMP_ACT_LOG": 0x7FFC0000,
    "SCMP_ACT_ALLOW": 0x7FFF0000,
}
_ACTIONS_WITH_ERRNO = {"SCMP_ACT_ERRNO", "SCMP_ACT_TRACE"}
_OPERATORS = {
    "SCMP_CMP_NE": 1,
    "SCMP_CMP_LT": 2,
    "SCMP_CMP_LE": 3,
    "SCMP_CMP_EQ": 4,
    "SCMP_CMP_GE": 5,
    "SCMP_CMP_GT": 6,
    "SCMP_CMP_MASKED_EQ": 7,
}
# SCMP_FLTATR_CTL_OPTIMIZE: a tree instead of a list of tests
_OPTIMIZE = 8
_BINARY_TREE = 2
_UNKNOWN = -1  # __NR_SCMP_ERROR
_PERMISSIVE_ACTIONS = {"SCMP_ACT_ALLOW", "SCMP_ACT_LOG", "SCMP_ACT_TRACE"}

# <linux/audit.h>: the library names architectures as the kernel does, except x32, whose system
# calls are those of x86-64 with an extra bit set
_X86_64 = 0xC000003E
_X32 = 0x4000003E
_ARM = 0x40000028
_NEXT_RANGE_START = {_X86_64: 1 << 30, _ARM: 0x0F0000}  # the x32 bit, and __ARM_NR_BASE
# <linux/bpf_common.h>: load a word of struct seccomp_data, compare, return
_LOAD = 0x20
_EQUAL = 0x15
_GREATER = 0x25
_AT_LEAST = 0x35
_RETURN = 0x06
_NUMBER_OFFSET = 0
_ARCHITECTURE_OFFSET = 4


class _Comparison(ctypes.Structure):
    """libseccomp's struct scmp_arg_cmp."""

    _fields_ = (
        ("arg", ctypes.c_uint),
        ("op", ctypes.c_int),
        ("datum_a", ctypes.c_uint64),
        ("datum_b", ctypes.c_uint64),
    )


def _load_libseccomp() -> ctypes.CDLL:
    """Load libseccomp and declare its functions; raise Unsupported if it is missing."""
    try:
        library = ctypes.CDLL(dependencies.SECCOMP.library)
    except OSError as error:
        raise Unsupported("libseccomp isn't installed", hint=dependencies.SECCOMP.hint()) from error
    library.seccomp_init.restype = ctypes.c_void_p
    library.seccomp_init.argtypes = [ctypes.c_uint32]
    library.seccomp_release.argtypes = [ctypes.c_void_p]
    library.seccomp_arch_resolve_name.restype = ctypes.c_uint32
    library.seccomp_syscall_resolve_name_arch.argtypes = [ctypes.c_uint32, ctypes.c_char_p]
    library.seccomp_arch_add.argtypes = [ctypes.c_void_p, ctypes.c_uint32]
    library.seccomp_attr_set.argtypes = [ctypes.c_void_p, ctypes.c_int, ctypes.c_uint32]
    library.seccomp_rule_add_array.argtypes = [
        ctypes.c_void_p,
        ctypes.c_uint32,
        ctypes.c_int,
        ctypes.c_uint,
        ctypes.c_void_p,
    ]
    library.seccomp_export_bpf.argtypes = [ctypes.c_void_p, ctypes.c_int]
    return library


def compile_filter(profile: dict[str, Any]) -> bytes:
    """Compile an OCI seccomp object to a BPF program.

    Unless the default action is permissive, the program starts with the ENOSYS check. Raises
    Unsupported if libseccomp is missing or only the runtime can apply the profile (SCMP_ACT_NOTIFY,
    flags, a listener), and Internal if the library refuses a rule.
    """
    if profile.get("flags") or profile.get("listenerPath"):
        raise Unsupported("seccomp flags are left to the runtime")
    library = _load_libseccomp()
    context = library.seccomp_init(
        _encode_action(profile["defaultAction"], profile.get("defaultErrnoRet"))
    )
    if not context:
        raise Internal("seccomp_init failed")
    try:
        library.seccomp_attr_set(context, _OPTIMIZE, _BINARY_TREE)
        architectures = [
            library.seccomp_arch_resolve_name(name.removeprefix("SCMP_ARCH_").lower().encode())
            for name in profile.get("architectures") or ()
        ]
        for architecture in architectures:
            library.seccomp_arch_add(context, architecture)
        for rule in profile.get("syscalls") or ():
            _add_rule(library, context, rule, profile["defaultAction"])
        program = _export(library, context)
    finally:
        library.seccomp_release(context)
    if profile["defaultAction"] in _PERMISSIVE_ACTIONS:
        return program
    names = {name.encode() for rule in profile.get("syscalls") or () for name in rule["names"]}
    return _build_enosys_stub(library, architectures, names) + program


def _build_enosys_stub(library: ctypes.CDLL, architectures: list[int], names: set[bytes]) -> bytes:
    """Return instructions that return ENOSYS for system calls numbered above all of `names`."""
    program = b""
    for architecture in architectures:
        end = _NEXT_RANGE_START.get(architecture, 0x7FFFFFFF)
        numbers = [library.seccomp_syscall_resolve_name_arch(architecture, name) for name in names]
        last = max((number for number in numbers if number < end), default=_UNKNOWN)
        if last < 0:
            continue
        for code, if_true, if_false, value in (
            (_LOAD, 0, 0, _ARCHITECTURE_OFFSET),
            (_EQUAL, 0, 4, _X86_64 if architecture == _X32 else architecture),
            (_LOAD, 0, 0, _NUMBER_OFFSET),
            (_GREATER, 0, 2, last),
            (_AT_LEAST, 1, 0, end),
            (_RETURN, 0, 0, _ACTIONS["SCMP_ACT_ERRNO"] | errno.ENOSYS),
        ):
            program += struct.pack("=HBBI", code, if_true, if_false, value)
    return program


def _encode_action(name: str, errno_ret: int | None) -> int:
    """Return libseccomp's value for the action; raise Unsupported for an unknown one.

    ERRNO and TRACE actions carry `errno_ret`, by default EPERM.
    """
    try:
        action = _ACTIONS[name]
    except KeyError:
        raise Unsupported(f"seccomp action {name} is left to the runtime") from None
    if name in _ACTIONS_WITH_ERRNO:
        action |= errno.EPERM if errno_ret is None else errno_ret & 0xFFFF
    return action


def _add_rule(library: ctypes.CDLL, context: int, rule: dict[str, Any], default: str) -> None:
    """Add a profile's rule to the filter, unless it repeats `default` without an `errnoRet`.

    Unknown system calls are skipped. Raises Internal if the library refuses the rule.
    """
    if rule["action"] == default and "errnoRet" not in rule:
        return  # the library refuses rules that change nothing
    action = _encode_action(rule["action"], rule.get("errnoRet"))
    comparisons = [
        _Comparison(arg["index"], _OPERATORS[arg["op"]], arg["value"], arg.get("valueTwo", 0))
        for arg in rule.get("args") or ()
    ]
    array = (_Comparison * len(comparisons))(*comparisons)
    for name in rule["names"]:
        number = library.seccomp_syscall_resolve_name(name.encode())
        if number == _UNKNOWN:
            continue
        failure = library.seccomp_rule_add_array(context, action, number, len(comparisons), array)
        if failure:
            raise Internal(f"seccomp rule for {name}: {os.strerror(-failure)}")


def _export(library: ctypes.CDLL, context: int) -> bytes:
    """Return the seccomp filter as a compiled BPF program. Raises Internal on failure."""
    buffer = libc.memfd_create("seccomp")
    try:
        failure = library.seccomp_export_bpf(context, buffer)
        if failure:
            raise Internal(f"seccomp_export_bpf: {os.strerror(-failure)}")
        return os.pread(buffer, os.fstat(buffer).st_size, 0)
    finally:
        os.close(buffer)
