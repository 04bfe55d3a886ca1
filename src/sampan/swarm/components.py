"""The leader's components: allocator, scheduler, orchestrators and reapers.

    service --orchestrators--> task new --allocator--> pending --scheduler--> assigned --> agents
                   ^                                                             |
                   +---------------- restarter, updates, reapers <---------------+

The components communicate through the store, so each can start on any manager at any time. Only the
starter and the updater are called directly, by the components that create tasks.
"""

from collections.abc import Sequence

from sampan.lib.concurrency.clock import Clock
from sampan.swarm.allocator.allocator import Allocator
from sampan.swarm.domains.restrictions import RestrictionKeeper
from sampan.swarm.leader import SwarmComponent
from sampan.swarm.orchestrator.autoscaler import Autoscaler
from sampan.swarm.orchestrator.enforcer import ConstraintEnforcer
from sampan.swarm.orchestrator.global_ import GlobalServices
from sampan.swarm.orchestrator.jobs import Jobs
from sampan.swarm.orchestrator.reaper import HistoryReaper, OrphanReaper, ServiceRemoval, TaskReaper
from sampan.swarm.orchestrator.rebalance import Rebalancer
from sampan.swarm.orchestrator.replicated import ReplicatedServices
from sampan.swarm.orchestrator.restart import Restarter
from sampan.swarm.orchestrator.scheduled import ScheduledJobs
from sampan.swarm.orchestrator.starter import TaskStarter
from sampan.swarm.orchestrator.update import Updates
from sampan.swarm.scheduler.scheduler import Scheduler
from sampan.swarm.store.interface import Store


def make_components(store: Store, clock: Clock) -> Sequence[SwarmComponent]:
    """Return new components for one term of leadership."""
    starter = TaskStarter(store, clock)
    updates = Updates(store, clock, starter)
    return (
        Allocator(store, clock),
        Scheduler(store, clock),
        starter,
        updates,
        Restarter(store, clock, starter),
        ReplicatedServices(store, clock, starter, updates),
        GlobalServices(store, clock, starter, updates),
        Jobs(store, clock),
        ScheduledJobs(store, clock),
        Rebalancer(store, clock),
        Autoscaler(store, clock),
        ConstraintEnforcer(store, clock),
        RestrictionKeeper(store, clock),
        ServiceRemoval(store, clock),
        TaskReaper(store, clock),
        HistoryReaper(store, clock),
        OrphanReaper(store, clock),
    )
