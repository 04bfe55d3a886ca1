"""Lines of several containers: framing, partial lines, prefixes."""

import io

from sampan.compose.apply.logs import LogPrinter, read_lines
from sampan.wire.stdcopy import encode_frame


def test_lines_are_assembled_separately_for_each_stream():
    data = encode_frame(1, b"one\ntw") + encode_frame(2, b"err") + encode_frame(1, b"o\n")
    chunks = [data[:5], data[5:]]
    assert list(read_lines(chunks, framed=True)) == ["one", "two", "err"]


def test_terminal_output_is_unframed_and_has_crlf_line_endings():
    assert list(read_lines([b"a\r\nb", b"c"], framed=False)) == ["a", "bc"]


def test_prefixes_are_aligned():
    out = io.StringIO()
    printer = LogPrinter(out)
    printer.register(["a-1", "longer-1"])
    printer.print_line("a-1", "text")
    printer.print_line("longer-1", "text")
    printer.print_status("a-1", "exited with code 0")
    assert out.getvalue() == "a-1       | text\nlonger-1  | text\na-1 exited with code 0\n"


def test_each_name_keeps_its_colour():
    out = io.StringIO()
    printer = LogPrinter(out, coloured=True)
    for name in ("a", "b", "a"):
        printer.print_line(name, "")
    first, second, third = out.getvalue().splitlines()
    assert first == third
    assert first.partition("a")[0] != second.partition("b")[0]


def test_no_prefix_on_demand():
    out = io.StringIO()
    LogPrinter(out, prefixed=False).print_line("a", "text")
    assert out.getvalue() == "text\n"


def test_standard_error_and_hooks_of_a_container():
    out = io.StringIO()
    errors = io.StringIO()
    printer = LogPrinter(out, errors)
    printer.print_line("web-1", "text")
    printer.print_line("web-1", "oops", error=True)
    printer.print_line("web-1 ->", "migrating")
    assert out.getvalue() == "web-1  | text\nweb-1 ->  | migrating\n"
    assert errors.getvalue() == "web-1  | oops\n"
