"""What happens to the shop while visitors use it. Each event adds to an `Outcome`."""

import re
import time
from contextlib import contextmanager

from faults.cluster.shop import DOMAIN, IMAGE, SERVICE, WAIT_S, await_more
from integration.swarm.entry_lab import VISITOR
from integration.swarm.faults import until, write

MAX_TRANSFER_BYTES = 1_000_000  # to one node, for a one-line change


@contextmanager
def check_visits(shop, outcome, title, lost_at=None):
    """Check that no request fails and no POST arrives twice.

    The block may add the times at which nodes were cut off to `lost_at`, by node name.
    """
    with shop.run_visitors() as visits:
        yield visits
    lost_at = lost_at or {}
    arrivals = shop.read_arrivals()
    counted = [visit for visit in visits if visit.entry not in lost_at]
    failed = [visit for visit in counted if visit.failure]
    for visit in failed:
        was_in_progress = visit.started_at < max(lost_at.values(), default=0)
        is_excused = was_in_progress and set(arrivals[visit.id]) <= lost_at.keys()
        offset_s = visit.started_at - visits[0].started_at
        outcome.check(is_excused, f"{title}, at {offset_s:.1f} s: {visit}, {arrivals[visit.id]}")
    for visit in visits:
        is_repeated = visit.method == "POST" and len(arrivals[visit.id]) > 1
        outcome.check(not is_repeated, f"{title}: {visit} arrived twice")
    outcome.figures[title] = f"{len(failed)} of {len(counted)} requests failed"


def update(shop, outcome, order="start-first"):
    with check_visits(shop, outcome, f"a {order} update"):
        image_id = shop.deploy(order, order=order)
        outcome.check(shop.await_update() == "completed", f"the {order} update failed")
    for node in shop.entries:
        _, text = shop.cluster.fetch(node, DOMAIN)
        outcome.check(text.split()[::2] == [order, VISITOR], f"{node.name} answers {text}")
    shop.await_copies(image_id)
    sizes = [until(lambda node=node: _sum_received(node, image_id)) for node in shop.entries[1:]]
    outcome.figures["layer bytes that a manager received for the update"] = max(sizes)
    outcome.check(max(sizes) < MAX_TRANSFER_BYTES, "an update sent unchanged layers")


def _sum_received(node, image_id):
    sizes = re.findall(rf"image\.copied .*{image_id}.* bytes=(\d+)", node.log.read_text())
    return sum(map(int, sizes))


def deploy_broken_release(shop, outcome, order="start-first", timeout="10s"):
    """Deploy it with one more replica, which must get no traffic either."""
    with check_visits(shop, outcome, f"a broken release, {order}"):
        shop.replicas += 1
        shop.deploy("broken", order=order, timeout=timeout)
        shop.replicas -= 1
        state = shop.await_update()
    outcome.check(state == "rollback_completed", f"the broken release is {state}")


def scale(shop, outcome):
    replicas = shop.replicas
    with check_visits(shop, outcome, "scaling"):
        for target in (replicas + 2, 1, replicas):
            shop.scale(target)


def drain_node(shop, outcome, node):
    _ensure_replica(shop, node)
    with check_visits(shop, outcome, f"{node.name} is drained"):
        shop.builder.sampan("node", "update", "--availability", "drain", node.name)
        shop.await_settled([other for other in shop.cluster.nodes if other is not node])
        until(lambda: not shop.swarm.containers(node, SERVICE), WAIT_S)
    shop.builder.sampan("node", "update", "--availability", "active", node.name)


def _ensure_replica(shop, node):
    """Give each node one replica if this node has none."""
    if not shop.swarm.containers(node, SERVICE):
        shop.scale(2 * len(shop.cluster.nodes))
        shop.scale(len(shop.cluster.nodes))
    assert shop.swarm.containers(node, SERVICE), f"{node.name} has no replica"


@contextmanager
def _cut_off(shop, outcome, title, lost):
    """Cut the nodes off during the block, while visitors use the other entry nodes."""
    lost_at = {}
    shop.entries = [node for node in shop.cluster.managers if node not in lost]
    with check_visits(shop, outcome, title, lost_at) as visits:
        for node in lost:
            node.cut()
            lost_at[node.name] = time.monotonic()
        yield visits
    with check_visits(shop, outcome, f"{title}, and reconnected"):
        for node in lost:
            node.heal()
        _await_recovery(shop)
    shop.entries = shop.cluster.managers
    shop.await_entries()


def _await_recovery(shop):
    for node in shop.cluster.managers:
        until(lambda node=node: write(node) == 201, WAIT_S)
        until(lambda node=node: shop.swarm.ready(node) == len(shop.cluster.nodes), WAIT_S)
    shop.await_settled()


def cut_node(shop, outcome, node):
    """Also start a service whose image no node has run before."""
    _ensure_replica(shop, node)
    spare = f"spare-{node.name}"
    image_id = shop.build(spare, f"{IMAGE}:spare")
    options = ("-d", "--replicas=0", f"--name={spare}")
    shop.builder.sampan("service", "create", *options, f"{IMAGE}:spare", "sleep", "1000")
    shop.await_copies(image_id)
    others = [other for other in shop.cluster.nodes if other is not node]
    with _cut_off(shop, outcome, f"{node.name} is cut off", [node]):
        shop.await_settled(others)
        others[0].sampan("service", "scale", "-d", f"{spare}={len(others)}")
        shop.swarm.until_running(others[0], spare, len(others))
        others[0].sampan("service", "rm", spare)


def lose_quorum(shop, outcome):
    _ensure_replica(shop, shop.cluster.nodes[-1])
    with _cut_off(shop, outcome, "two managers are cut off", shop.cluster.managers[:2]) as visits:
        await_more(visits, 300)


def kill_daemon(shop, outcome, node, requests=200):
    """Kill an entry node's daemon, and start it again after this many requests."""
    with check_visits(shop, outcome, f"the daemon of {node.name} is killed") as visits:
        node.kill()
        await_more(visits, requests)
        node.start()
        _await_recovery(shop)
