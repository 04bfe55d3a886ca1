"""`why` wraps at word boundaries in a terminal, and not in a pipe."""

import pytest

SENTENCE = "the well-known application listens somewhere else " * 3 + "again"
COMMAND = "sampan compose -p shop rollback web"
FACT = {
    "Subject": "web",
    "Kind": "exited",
    "Time": 0,
    "What": SENTENCE,
    "Detail": "",
    "Container": "",
}
HISTORY = {
    "Subject": "web",
    "Headline": FACT,
    "Context": "",
    "Now": SENTENCE,
    "Diagnosis": {"Cause": SENTENCE, "Fix": SENTENCE, "IsLikely": False},
    "Lines": [SENTENCE],
    "Invocation": [{"Origin": "the image's CMD", "Args": [SENTENCE]}],
    "Notes": [{"Text": SENTENCE}],
    "Facts": [FACT],
    "Advice": [{"Text": SENTENCE, "Command": COMMAND}],
}


@pytest.mark.parametrize("columns", [40, 80])
def test_lines_fit_the_terminal(sampan, engine, monkeypatch, columns):
    engine.on("GET", "/sampan/history", HISTORY)
    piped = sampan("why", "web").out
    assert piped.count(SENTENCE) == 9
    monkeypatch.setattr("sampan.cli.commands.recorder.status.get_size", lambda _: (24, columns))
    wrapped = sampan("why", "web").out
    assert max(map(len, wrapped.splitlines())) <= columns
    assert wrapped.replace("│", "").split() == piped.replace("│", "").split()
    assert COMMAND in wrapped
