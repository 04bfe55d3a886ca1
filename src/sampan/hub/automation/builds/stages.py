"""Find the last image of each stage of a build in the engine's messages. Pure.

    Step 2/4 : RUN make            " ---> 203c4e563b81"  the image after that step
    Step 3/4 : FROM busybox        so 203c4e563b81 was a stage's last one

The next build may reuse steps of these images. A RUN step's output comes in the same messages and
could name somebody else's image. But the engine names the image after the step's output, and each
step once: if the count of steps is off, nothing is trusted.
"""

import re

_STEP = re.compile(r"Step (\d+)/(\d+) : (\w+)")
_IMAGE = re.compile(r" ---> ([0-9a-f]{12})\n?")


class StageImages:
    """Collects the images; `feed` must get every message, in order."""

    def __init__(self) -> None:
        self._found: list[str] = []
        self._last = ""
        self._step = self._steps = 0
        self._is_sound = True

    @property
    def found(self) -> tuple[str, ...]:
        """The images of all stages but the last, after success; empty if steps were inconsistent."""
        return tuple(self._found) if self._is_sound else ()

    def see(self, text: str) -> None:
        """Read one build message, and keep a stage's last image when the next stage begins."""
        image = _IMAGE.fullmatch(text)
        step = _STEP.match(text)
        if image is not None:
            self._last = image[1]
        if step is not None:
            self._step += 1
            self._steps = self._steps or int(step[2])  # the first one is the engine's own
            numbers = (int(step[1]), int(step[2]))
            if numbers != (self._step, self._steps) or self._step > self._steps:
                self._is_sound = False
            if step[3].upper() == "FROM" and self._last:
                self._found.append(self._last)
