"""Step failures that are deferred until the result is used, as in BuildKit.

A debugging client needs both a result reference and the failure's details. A failed process
therefore yields a placeholder result that raises the failure when used. If the client passes the
placeholder to another build as a definition, that build fails with the same error.
"""

from collections import OrderedDict
from collections.abc import Iterable

from sampan.engine.builds.buildkit.frontends.named_contexts import define_failure, find_failed
from sampan.engine.builds.buildkit.gateway.failed_steps import DETAIL, find_left
from sampan.engine.builds.buildkit.running import RunningBuild
from sampan.lib.ids import random_id
from sampan.rpc.calls import CallFailed
from sampan.wire.buildkit.common import Definition, Status
from sampan.wire.buildkit.gateway import Ref, Result

_REMEMBERED = 64
_DETAIL_BYTES = 256 << 10  # the detail is sent in a gRPC header


class DeferredFailures:
    """The latest deferred failures of all builds, in memory."""

    def __init__(self) -> None:
        self._known: OrderedDict[str, Status] = OrderedDict()

    def defer(self, build: RunningBuild, error: CallFailed, *, at_once: bool) -> Result:
        """Record a process failure and return a placeholder result.

        Appends the failed step's details to `error`. Raises `error` instead if `immediate` is set,
        if it is not a process failure, or if the details are too large.
        """
        details = error.status.details
        if all(detail.type_url != DETAIL for detail in details):  # else another build added it
            step = find_left(error)
            if step is None or build.left is None:
                raise error
            detail = build.left.describe(step)
            if len(detail.value) > _DETAIL_BYTES:
                raise error
            details.append(detail)
        if at_once:
            raise error
        name = random_id()[:24]
        # Store only the status: the exception would keep the whole build in memory.
        build.failures[name] = self._known[name] = error.status
        while len(self._known) > _REMEMBERED:
            self._known.popitem(last=False)
        return Result(ref=Ref(name, define_failure(name)))

    def check(self, definitions: Iterable[Definition]) -> None:
        """Raise CallFailed if one of the definitions is the placeholder of a deferred failure."""
        for definition in definitions:
            if (name := find_failed(definition)) in self._known:
                raise CallFailed(self._known[name])
