"""The command line of backups, against an engine of canned answers."""

import pytest

from sampan.wire.extensions.features import FEATURES, HEADER


@pytest.fixture(autouse=True)
def _features(engine):
    engine.on("GET", "/_ping", b"OK", headers={HEADER: ",".join(FEATURES)})


def test_a_job_without_an_outcome_has_failed(sampan, engine):
    engine.on("POST", "/backups/save", {"text": "Saving files"})
    assert "stopped before the job finished" in sampan("backup").err


def test_a_job_with_an_outcome_has_succeeded(sampan, engine):
    engine.on("POST", "/backups/save", {"outcome": {"error": ""}})
    assert sampan("backup").err == ""


def test_an_unknown_kind_of_repository_is_not_taken_for_a_directory(sampan):
    assert "must be a directory or begin with" in sampan("backup", "--to", "ftp:host").err


def test_abort_takes_no_selection(sampan):
    assert "takes no other arguments" in sampan("restore", "--abort", "--project", "shop").err
