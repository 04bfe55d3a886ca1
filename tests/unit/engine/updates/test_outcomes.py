from sampan.engine.updates.outcomes import describe_outcomes
from sampan.wire.projects.replacement import DataOutcome, DataResult


def test_an_anonymous_volume_is_named_by_its_first_digits():
    places = ["e3e944ac" * 8, "cms_db"]
    outcomes = [DataOutcome(Place=place, Result=DataResult.DEPENDENCY) for place in places]
    assert describe_outcomes(outcomes).startswith("anonymous volume e3e944ace3e9, cms_db (a dep")
