import pytest

from sampan.logs.excerpt import find_final_message, make_excerpt

FRAMES = [f"    at frame{number} (index.js)" for number in range(30)]


@pytest.mark.parametrize("error", ["Error: Cannot find module 'express'", "no port given"])
def test_error_before_a_long_stack_trace_is_shown(error):
    lines = ["starting", error, *FRAMES, "}", "", "Node.js v18.19.0"]
    assert make_excerpt(lines, 10) == [error, "…", *lines[-10:]]
    assert find_final_message(lines) == error


def test_first_error_is_shown_once_although_a_supervisor_reports_its_own():
    lines = [*["KeyError: 'PORT'", *FRAMES] * 2, "[ERROR] Worker failed to boot."]
    assert make_excerpt(lines, 1) == ["KeyError: 'PORT'", "…", lines[-1]]


def test_log_without_errors_shows_its_tail():
    assert make_excerpt(["GET /error.html", "b", "c"], 2) == ["b", "c"]
