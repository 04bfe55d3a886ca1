"""Waiting for a state that only a client can ask for."""

import time


def eventually(condition, limit_s=60):
    deadline = time.monotonic() + limit_s
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.05)
