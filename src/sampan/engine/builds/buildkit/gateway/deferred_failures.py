"""Step failures that are deferred until the result is used, as in BuildKit.

A debugging client needs both a result reference and the failure's details. A failed process
therefore yields a placeholder result that raises the failure when used. If the client passes the
placeholder to another build as a definition, that build fails with the same error.
"""

from collections import OrderedDict
from collections.abc import Iterable

from sampan.engine.builds.buildkit.frontends.named_contexts import define_failure, find_failure_name
from sampan.engine.builds.buildkit.gateway.failed_steps import SOLVE_DETAIL_TYPE, find_failed_step
from sampan.engine.builds.buildkit.running import RunningBuild
from sampan.lib.ids import random_id
from sampan.rpc.calls import CallFailed
from sampan.wire.buildkit.common import Definition, Status
from sampan.wire.buildkit.gateway import Ref, Result

_MAX_FAILURES = 64
_MAX_DETAIL_BYTES = 256 << 10  # the detail is sent in a gRPC header


class DeferredFailures:
    """The latest deferred failures of all builds, in memory."""

    def __init__(self) -> None:
        self._statuses: OrderedDict[str, Status] = OrderedDict()

    def defer(self, build: RunningBuild, error: CallFailed, *, immediate: bool) -> Result:
        """Record a process failure, in `build` too, and return a placeholder result.

        Only the last `_MAX_FAILURES` are known to other builds. Appends the failed step's details
        to `error`. Raises `error` instead if `immediate` is set, if it is not a process failure, or
        if the details are too large.
        """
        details = error.status.details
        # If the detail exists, another build added it.
        if all(detail.type_url != SOLVE_DETAIL_TYPE for detail in details):
            step = find_failed_step(error)
            if step is None or build.failed_steps is None:
                raise error
            detail = build.failed_steps.describe(step)
            if len(detail.value) > _MAX_DETAIL_BYTES:
                raise error
            details.append(detail)
        if immediate:
            raise error
        name = random_id()[:24]
        # Store only the status: the exception would keep the whole build in memory.
        build.failures[name] = self._statuses[name] = error.status
        while len(self._statuses) > _MAX_FAILURES:
            self._statuses.popitem(last=False)
        return Result(ref=Ref(name, define_failure(name)))

    def raise_if_failed(self, definitions: Iterable[Definition]) -> None:
        """Raise CallFailed if one of the definitions is the placeholder of a deferred failure."""
        for definition in definitions:
            if (name := find_failure_name(definition)) in self._statuses:
                raise CallFailed(self._statuses[name])
