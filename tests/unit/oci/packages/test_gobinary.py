"""Modules that programs written in Go name."""

from sampan.oci.packages.gobinary import read_go

MODULES = (
    "path\tex.org/app\nmod\tex.org/app\t(devel)\t\n"
    "dep\tex.org/a\tv1.0.0\th1:x\ndep\tex.org/old\tv2.0.0\n=>\tex.org/new\tv2.1.0\th1:y\n"
    "build\t-compiler=gc\n"
)
MAGIC = b"\xff Go buildinf:"


def write_text(text):
    size = len(text)
    head = b""
    while size >= 0x80:
        head += bytes([size & 0x7F | 0x80])
        size >>= 7
    return head + bytes([size]) + text


def make_program():
    """As the toolchain itself, it has the magic once more, in its own code."""
    frame = b"m" * 16
    info = MAGIC + b"\x08\x02" + bytes(16)
    info += write_text(b"go1.24.1 X:none") + write_text(frame + MODULES.encode() + frame)
    return b"\x7fELF" + bytes(500) + MAGIC + b"\x08\x02" + bytes(64) + info + bytes(300)


def read_in_blocks(program, size):
    blocks = [program[at : at + size] for at in range(0, len(program), size)]
    return [(package.name, package.version) for package in read_go(blocks, "app")]


def test_modules_are_found_regardless_of_block_boundaries():
    expected = [
        *(("stdlib", "1.24.1"), ("ex.org/app", "")),
        *(("ex.org/a", "v1.0.0"), ("ex.org/new", "v2.1.0")),
    ]
    program = make_program()
    for size in (7, 64, 555, len(program)):
        assert read_in_blocks(program, size) == expected


def test_non_go_binaries_have_no_modules():
    assert read_in_blocks(b"\x7fELF" + bytes(999), 100) == []
    assert read_in_blocks(make_program()[:650], 100) == []
