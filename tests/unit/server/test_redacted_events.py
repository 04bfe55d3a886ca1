from sampan.engine.events import EngineEvent
from sampan.server.restricted.redaction import redact_event


def test_a_restricted_socket_gets_no_text_of_a_failure():
    facts = {"name": "db", "error": "password=secret", "reason": "password=secret"}
    assert redact_event(EngineEvent("backup", "save", "", facts)).attributes == {"name": "db"}
