"""The rounds `stalls` and `hub-stalls`, reduced: more stalled clients than there are workers."""

import pytest

from faults.stalled_engine import stall_engine
from faults.stalled_hub import stall_hub
from sampan.lib.concurrency.workers import MAX_WORKERS

pytestmark = pytest.mark.timeout(300)


def test_stalled_clients_and_servers_do_not_block_the_engine():
    kinds = ("unread save", "unread cp", "logs -f", "half-sent", "half a blob", "git server")
    assert stall_engine(MAX_WORKERS + 4, judges=False, kinds=kinds).faults == []


def test_stalled_clients_and_servers_do_not_block_the_hub():
    assert stall_hub(MAX_WORKERS + 4, judges=False).faults == []
