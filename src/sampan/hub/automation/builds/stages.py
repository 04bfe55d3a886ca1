"""Find the last image of each stage of a build in the engine's messages. Pure.

    Step 2/4 : RUN make            " ---> 203c4e563b81"  the image after that step
    Step 3/4 : FROM busybox        so 203c4e563b81 was a stage's last one

The next build may reuse steps of these images. A RUN step's output comes in the same messages and
could name somebody else's image. However, the engine reports the real image after the step's
output, and announces each step once. If the step numbers are inconsistent, no image is trusted.
"""

import re

_STEP = re.compile(r"Step (\d+)/(\d+) : (\w+)")
_IMAGE = re.compile(r" ---> ([0-9a-f]{12})\n?")


class StageImages:
    """Collects the images; `feed` must get every message, in order."""

    def __init__(self) -> None:
        self._images: list[str] = []
        self._last_image = ""
        self._step = self._total_steps = 0
        self._is_consistent = True

    @property
    def images(self) -> tuple[str, ...]:
        """The images of all stages but the last, after success; empty for inconsistent steps."""
        return tuple(self._images) if self._is_consistent else ()

    def feed(self, text: str) -> None:
        """Read one build message, and keep a stage's last image when the next stage begins.

        An unexpected step number or total invalidates all images.
        """
        image = _IMAGE.fullmatch(text)
        step = _STEP.match(text)
        if image is not None:
            self._last_image = image[1]
        if step is not None:
            self._step += 1
            # The first total comes from the engine: no step has produced output yet.
            self._total_steps = self._total_steps or int(step[2])
            numbers = (int(step[1]), int(step[2]))
            if numbers != (self._step, self._total_steps) or self._step > self._total_steps:
                self._is_consistent = False
            if step[3].upper() == "FROM" and self._last_image:
                self._images.append(self._last_image)
