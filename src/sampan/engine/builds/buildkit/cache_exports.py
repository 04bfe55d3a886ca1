"""`--cache-to`: after a build, its steps go where the client wants them."""

from collections.abc import Mapping, Sequence

from sampan.builder.cache import Made
from sampan.builder.results import State
from sampan.engine.builds.bases import CredentialSource
from sampan.engine.builds.buildkit.build_call import BuildCall
from sampan.engine.builds.cache_store import StoreOf
from sampan.engine.builds.caches import INLINE, LOCAL, BuildCaches
from sampan.errors import SampanError


async def export_caches(
    caches: BuildCaches,
    call: BuildCall,
    steps: Sequence[Made],
    states: Sequence[State],
    *,
    credentials: CredentialSource,
    stores: StoreOf,
) -> Mapping[str, str]:
    """What the client has to know is returned. `inline` is the builder's."""
    answers: dict[str, str] = {}
    for target in call.exports:
        if target.kind == INLINE:
            continue
        vertex = call.vertices.begin(f"exporting cache to {target.kind}")
        try:
            answer = await caches.write(target, steps, states, credentials, stores)
        except SampanError as error:
            vertex.fail(error.message)
            if target.may_fail:
                call.vertices.warn(f"the build cache was not written: {error.message}")
                continue
            raise
        vertex.done()
        answers |= answer
        if answer and sum(one.kind == LOCAL for one in call.exports) > 1:  # BuildKit knows of one
            answers[f"cache.manifest:{target.get('dest')}"] = answer["cache.manifest"]
    return answers
