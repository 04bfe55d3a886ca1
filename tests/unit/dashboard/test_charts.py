"""Shapes and marks of charts."""

import pytest

from sampan.dashboard import charts
from sampan.recorder import facts
from sampan.wire.recorder.records import LoadPoint, LoadReport, RecordedFact

REPORT = LoadReport(6000, 6599, 60, [])  # ten minutes


def make_points(*minutes, cpu=5.0, limit=0):
    return [LoadPoint(6000 + 60 * at, cpu, cpu, 3 << 20, 5 << 20, limit, 0, 0) for at in minutes]


def test_a_curve_has_a_gap_where_nothing_ran_but_not_for_one_skipped_minute():
    line, area = charts.draw(REPORT, make_points(0, 2, 9), "Cpu", 10)
    assert line == "M0,50.0 50,50.0 250,50.0H300M900,50.0 950,50.0H1000"
    assert area.count("Z") == 2


@pytest.mark.parametrize(("cpu", "top"), [(0, "10 %"), (10, "10 %"), (53, "60 %"), (999, "1000 %")])
def test_a_scale_ends_at_a_round_number(cpu, top):
    assert charts.draw_load(REPORT, make_points(1, cpu=cpu))[0].scale[0] == top


def test_a_limit_is_drawn_for_as_long_as_there_was_one():
    assert "limit" not in charts.draw_load(REPORT, make_points(1))[1].curves
    memory = charts.draw_load(REPORT, make_points(1) + make_points(2, limit=96 << 20))[1]
    assert memory.figures == {"mean": "3 MB", "peak": "5 MB", "limit": "96 MB"}
    assert (memory.scale, memory.curves["limit"][0]) == (
        ["96 MB", "48 MB", "0"],
        "M200,0.0 250,0.0H300",
    )


def test_nearby_facts_share_the_marker_of_the_most_severe():
    times = {"updated": 6298, "oom": 6300, "healthy": 6302, "started": 6400, "stopped": 6540}
    told = [RecordedFact(Subject="a", Kind=kind, Time=times[kind], What="") for kind in times]
    told.append(RecordedFact(Subject="a", Kind="exited", Time=10, What=""))
    marks = {at: [x.Kind for x in marks] for at, marks in charts.group_marks(REPORT, told).items()}
    assert marks == {50: ["oom", "updated", "healthy"], 90: ["stopped"]}


def test_chart_markers_match_the_fact_kinds_of_the_recorder():
    assert set(charts.MARKER_CLASSES["fault"].split()) == facts.FAILURE_KINDS | {facts.CRASH_LOOP}
    known = {value for value in vars(facts).values() if isinstance(value, str)}
    assert set(" ".join(charts.MARKER_CLASSES.values()).split()) <= known
