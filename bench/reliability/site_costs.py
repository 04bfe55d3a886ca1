"""What the watching of idle sites costs the engine."""

import time

from bench.reliability.outcome import Outcome
from bench.reliability.recorder import read_cpu_s
from bench.reliability.site_nights import open_site_night

SITES, IDLE_S = 50, 120


def measure_sites():
    outcome = Outcome()
    with open_site_night() as night:
        for number in range(SITES):
            night.serve(f"idle-{number}")
        night.await_own_request(f"idle-{SITES - 1}")
        pid = night.engine.process.pid
        before_s = read_cpu_s(pid)
        time.sleep(IDLE_S)
        share = 100 * (read_cpu_s(pid) - before_s) / IDLE_S
    outcome.figures[f"the whole daemon, {SITES} idle sites"] = f"{share:.2f} % of a core"
    outcome.check(share < 1, "watching the sites takes too much")
    return outcome
