"""Images of stages, and outputs that pretend to be some."""

import pytest

from sampan.hub.automation.builds.stages import StageImages

BASE, ONE, TWO, OTHER = (digit * 12 for digit in "abcd")


def seen(*messages):
    stage_images = StageImages()
    for text in messages:
        stage_images.feed(text)
    return stage_images.images


def told(*, printed=(), after=()):
    """Two stages, the first with a RUN step that prints something."""
    return (
        *("Step 1/4 : FROM x AS one", "\n", f" ---> {BASE}\n", "Step 2/4 : RUN make", "\n"),
        *(" ---> Running in 111111111111\n", *printed),
        *("Removing intermediate container 111111111111\n", f" ---> {ONE}\n"),
        *("Step 3/4 : FROM x", "\n", f" ---> {BASE}\n", "Step 4/4 : RUN make more", "\n", *after),
        *(f" ---> {TWO}\n", "Successfully built cccccccccccc\n"),
    )


def test_the_last_image_of_each_stage_but_the_last():
    assert seen(*told()) == (ONE,)
    assert seen(*told(printed=["make: Step 7\n", "Step by step\n"])) == (ONE,)
    assert seen("Step 1/1 : FROM x", "\n", f" ---> {BASE}\n") == ()


FAKE = f" ---> {OTHER}\n"


@pytest.mark.parametrize(
    "printed",
    [
        [FAKE],
        [FAKE, "Step 3/4 : FROM x"],
        [FAKE, "Step 3/4 : FROM x", "Step 4/4 : FROM x"],
        [FAKE, "Step 2/4 : FROM x\n"],
        [FAKE, "Step 5/9 : FROM x\n"],
    ],
)
def test_step_output_is_not_parsed_as_an_image_id(printed):
    assert OTHER not in seen(*told(printed=printed))
    assert OTHER not in seen(*told(after=printed))
