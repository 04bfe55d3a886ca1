"""The wiring of egress allowlists."""

from functools import partial
from pathlib import Path

from sampan.daemon.core import Core
from sampan.daemon.internet.misplaced_labels import read_misplaced_label
from sampan.daemon.subsystems import Subsystems
from sampan.engine.egress.feature import EgressChecks
from sampan.engine.findings import ProblemWatch
from sampan.wire.extensions.labels import EGRESS


def make_egress_checks(
    core: Core, subsystems: Subsystems, sockets: tuple[Path, ...]
) -> EgressChecks:
    """Create the container feature, and register its problem watch."""
    checks = EgressChecks(
        **core.shared,
        network=subsystems.network,
        runtimes=subsystems.runtimes,
        full_sockets=sockets,
        read_misplaced=partial(read_misplaced_label, label=EGRESS, keyword=b"egres"),
    )
    core.events.watches.append(ProblemWatch("egress", checks.list_findings))
    return checks
