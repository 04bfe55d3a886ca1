"""The error for a wrong LLB definition."""

from sampan.errors import InvalidArgument


class BadDefinition(InvalidArgument):
    def __init__(self, reason: str) -> None:
        super().__init__(f"invalid LLB definition: {reason}")
