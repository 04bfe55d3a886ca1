"""Passwords, names, throttling: what guards the door before any permission."""

import subprocess
import sys

import pytest

from sampan.hub.accounts import names
from sampan.hub.accounts.passwords import TOKEN_PREFIX, Passwords, hash_secret, make_secret
from sampan.hub.accounts.throttle import (
    ACCOUNT_FAILURE_THRESHOLD,
    ADDRESS_FAILURE_THRESHOLD,
    MAX_DELAY_S,
    MAX_KEYS,
    WINDOW_S,
    Throttle,
    TooManyAttempts,
)
from unit.hub.running import CHEAP, Clock


def test_a_password_matches_its_own_hash_only():
    passwords = Passwords(CHEAP)
    hashed = passwords.hash("correct horse")
    assert hashed.startswith("$argon2id$")
    assert "correct" not in hashed
    assert passwords.verify(hashed, "correct horse")
    assert not passwords.verify(hashed, "correct horsf")
    assert not passwords.verify(None, "correct horse")
    assert not passwords.verify("", "")
    assert not passwords.verify("no hash at all", "x")


def test_out_of_memory_in_a_password_check_is_not_a_wrong_password():
    """In a process of its own, which gets no more memory."""
    script = """
import resource
from sampan.hub.accounts.passwords import HashingUnavailable, Passwords
passwords = Passwords()
hashed = passwords.hash("correct horse")
resource.setrlimit(resource.RLIMIT_AS, (1 << 20, resource.RLIM_INFINITY))
for work in (lambda: passwords.verify(hashed, "correct horse"), lambda: passwords.hash("x")):
    try:
        print(work())
    except HashingUnavailable:
        print("no room")
"""
    assert subprocess.check_output([sys.executable, "-c", script]) == b"no room\nno room\n"


def test_an_outdated_hash_cost_is_detected():
    assert Passwords().needs_rehash(CHEAP.hash("x"))
    assert not Passwords(CHEAP).needs_rehash(CHEAP.hash("x"))


def test_access_tokens_are_long_and_kept_as_fingerprints():
    secret = make_secret(TOKEN_PREFIX)
    other = make_secret(TOKEN_PREFIX)
    assert secret != other
    assert secret.startswith("smp_pat_")
    assert len(secret) >= 40
    assert hash_secret(secret) != hash_secret(other)
    assert secret not in hash_secret(secret)


def test_good_names_and_passwords():
    for name in ("ab", "alice", "a-b_c.d", "team9", "library"):
        assert names.check_namespace(name) == name
    assert names.check_password("secret99", name="alice") == "secret99"


@pytest.mark.parametrize(
    "name",
    [
        *("a", "a" * 31, "Alice", "-ab", "ab-", "a--b", "a/b", "a b", "", "users", "../x", "a\n"),
        *("ab\n", "é2", "orgs", "auth", "access-tokens", "search", "user", "repositories", "scim"),
    ],
)
def test_bad_namespaces(name):
    with pytest.raises(names.InvalidField):
        names.check_namespace(name)


@pytest.mark.parametrize("password", ["short", "aaaaaaaaaaaa", "alicealice", "x" * 257])
def test_bad_passwords(password):
    with pytest.raises(names.InvalidField):
        names.check_password(password, name="alicealice")


def test_an_account_waits_longer_after_each_failure():
    throttle = Throttle(clock=(clock := Clock()))
    for _ in range(ACCOUNT_FAILURE_THRESHOLD):
        throttle.check("alice", "10.0.0.1")
        throttle.failed("alice", "10.0.0.1")
    waits = []
    for _ in range(12):
        with pytest.raises(TooManyAttempts) as caught:
            throttle.check("alice", "10.9.9.9")  # from anywhere
        waits.append(caught.value.wait_s)
        clock.now_s += caught.value.wait_s
        throttle.check("alice", "10.0.0.1")
        throttle.failed("alice", "10.0.0.1")
    assert waits[:4] == [1, 2, 4, 8]
    assert waits[-1] == MAX_DELAY_S
    throttle.check("bob", "10.9.9.9")


def test_an_address_is_counted_over_all_accounts():
    throttle = Throttle(clock=(clock := Clock()))
    for number in range(ADDRESS_FAILURE_THRESHOLD):
        throttle.check(f"user{number}", "10.0.0.1")
        throttle.failed(f"user{number}", "10.0.0.1")
    with pytest.raises(TooManyAttempts):
        throttle.check("fresh", "10.0.0.1")
    throttle.record_success("fresh")
    with pytest.raises(TooManyAttempts):
        throttle.check("fresh", "10.0.0.1")
    throttle.check("fresh", "10.0.0.2")
    clock.now_s += WINDOW_S + 1
    throttle.check("fresh", "10.0.0.1")


def test_a_success_forgets_the_accounts_failures():
    throttle = Throttle(clock=Clock())
    for _ in range(ACCOUNT_FAILURE_THRESHOLD):
        throttle.failed("alice", "10.0.0.1")
    throttle.record_success("alice")
    throttle.check("alice", "10.0.0.1")


def test_memory_is_bounded():
    throttle = Throttle(clock=Clock())
    for number in range(MAX_KEYS):
        throttle.failed(f"u{number}", f"a{number}")
    assert len(throttle._failures) == MAX_KEYS
