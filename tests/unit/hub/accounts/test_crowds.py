"""Many at the door at once: guesses don't get past the throttle, others don't wait behind them."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from sampan.hub.accounts.logins import LoginAttempt, WrongCredentials
from sampan.hub.accounts.passwords import MAX_CONCURRENT_HASHES
from sampan.hub.accounts.throttle import ACCOUNT_FAILURE_THRESHOLD, TooManyAttempts
from unit.hub.whole import PASSWORD


def test_concurrent_password_guesses_are_counted_like_sequential_ones(harbour, monkeypatch):
    logins = harbour.services.authenticator
    looked = []
    ready = threading.Barrier(12)

    def verify(_hashed, password):
        looked.append(password)
        threading.Event().wait(0.02)  # as argon2 does: time for the others to arrive
        return False

    def guess(number):
        ready.wait(60)
        with pytest.raises((WrongCredentials, TooManyAttempts)):
            logins.authenticate(LoginAttempt("alice", f"guess {number}", "192.0.2.1"))

    monkeypatch.setattr(harbour.services.passwords, "verify", verify)
    with ThreadPoolExecutor(12) as pool:
        list(pool.map(guess, range(12)))
    assert len(looked) == ACCOUNT_FAILURE_THRESHOLD


def test_concurrent_valid_logins_all_succeed(harbour):
    def enter(_):
        return harbour.services.authenticator.authenticate(
            LoginAttempt("bob", PASSWORD, "192.0.2.2")
        ).name

    with ThreadPoolExecutor(12) as pool:
        assert set(pool.map(enter, range(12))) == {"bob"}


def test_many_concurrent_logins_do_not_block_other_requests(harbour):
    room = harbour.services.passwords._semaphore
    with ThreadPoolExecutor(20) as pool, ExitStack() as hashing:
        for _ in range(MAX_CONCURRENT_HASHES):  # hashing takes for ever
            hashing.enter_context(room)
        crowd = [pool.submit(harbour.knock, f"nobody-{number}") for number in range(20)]
        threading.Event().wait(0.3)
        assert harbour.get("/v2/repositories/bob").status == 200
        assert not any(task.done() for task in crowd)
    assert {task.result().status for task in crowd} == {401}
    assert room.acquire(blocking=False), "the room is free again"
    room.release()
