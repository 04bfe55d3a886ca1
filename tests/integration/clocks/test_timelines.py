"""`why` keeps the order of what happened when the clock is set back."""

from integration.clocks.stepped import SteppedClock
from integration.harness import Engine


def test_the_headline_of_a_renamed_container_is_the_last_thing_that_happened():
    engine = Engine()
    clock = SteppedClock(engine.home)
    engine.program = clock.program
    with engine.running():
        engine.start_idle("first", "--stop-signal", "KILL")
        engine.docker("rename", "first", "second")
        clock.set_ahead(7200)
        engine.docker("restart", "second")
        clock.set_ahead(0)
        engine.docker("stop", "second")
        assert engine.sampan("why", "second").stdout.startswith("second was killed")
