"""Definitions that make no sense."""

import pytest

from sampan.builder.llb.lower import BadDefinition, LlbLowering
from sampan.wire.buildkit.common import Definition
from sampan.wire.buildkit.llb import FileAction, FileOp, LlbOp, MergeInput, MergeOp, RmAction
from sampan.wire.buildkit.protobuf import encode


@pytest.mark.parametrize(
    "op",
    [
        LlbOp(merge=MergeOp([MergeInput(3)])),
        LlbOp(file=FileOp([FileAction(input=0, rm=RmAction("/x"))])),
    ],
)
def test_a_missing_input_is_reported(op):
    lowering = LlbLowering(tools=None, images=None, contexts=None)
    with pytest.raises(BadDefinition, match="an input"):
        lowering.lower(Definition([encode(op), encode(LlbOp())]))
