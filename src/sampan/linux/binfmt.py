"""Detect binaries of other architectures, and the emulators for them (binfmt_misc)."""

from collections.abc import Iterator
from pathlib import Path

BINFMT_MISC_DIR = Path("/proc/sys/fs/binfmt_misc")
# The ELF header's e_machine values (elf.h), by Go architecture name.
_ELF_MACHINES = {
    "386": 3,
    "mips64le": 8,
    "ppc64le": 21,
    "s390x": 22,
    "arm": 40,
    "amd64": 62,
    "arm64": 183,
    "riscv64": 243,
    "loong64": 258,
}
_ELF_MAGIC = b"\x7fELF"


def is_emulated(architecture: str, handlers_dir: Path = BINFMT_MISC_DIR) -> bool:
    """Return whether an emulator can run the architecture's programs in containers.

    The handler needs the flag F, since containers don't see the host's files.
    """
    return _ELF_MACHINES.get(architecture) in set(_list_emulated_machines(handlers_dir))


def is_other_architecture(header: bytes, architecture: str) -> bool:
    """Return whether a file's first bytes are those of a program for another architecture."""
    return header.startswith(_ELF_MAGIC) and _read_machine(header) != _ELF_MACHINES.get(
        architecture
    )


def _read_machine(header: bytes) -> int:
    """Return the `e_machine` field of an ELF header, in the header's byte order."""
    return int.from_bytes(header[18:20], "little" if header[5:6] == b"\1" else "big")


def _list_emulated_machines(handlers_dir: Path) -> Iterator[int]:
    """Yield the ELF machine number of each enabled binfmt_misc handler with the flag F."""
    try:
        files = list(handlers_dir.iterdir())
    except OSError:  # not mounted
        return
    for file in files:
        try:
            text = file.read_text()
        except OSError:
            continue
        entry = {key: value for key, _, value in (row.partition(" ") for row in text.splitlines())}
        flags = entry.get("flags:", "")
        magic = bytes.fromhex(entry.get("magic", ""))
        if text.startswith("enabled") and "F" in flags and magic.startswith(_ELF_MAGIC):
            yield _read_machine(magic)
