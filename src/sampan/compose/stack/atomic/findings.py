"""The refusals and warnings of a plan, collected so that they can be reported at once."""

from collections.abc import Iterator
from contextlib import contextmanager

from sampan.compose.model.model import ComposeService
from sampan.errors import InvalidArgument, Unsupported


def describe_service(service: ComposeService) -> str:
    return f'{"job" if service.triggers else "service"} "{service.name}"'


class StackFindings:
    def __init__(self) -> None:
        self.refusals: list[str] = []
        self.warnings: list[str] = []

    def refuse(self, problem: str, fix: str) -> None:
        self.refusals.append(f"{problem}\n  Fix: {fix}")

    @contextmanager
    def collecting(self, default_fix: str = "correct or remove the setting") -> Iterator[None]:
        """Record an invalid or unsupported setting that ends the block as a refusal."""
        try:
            yield
        except (InvalidArgument, Unsupported) as error:
            self.refuse(error.message, error.hint or default_fix)

    def check(self, stack: str) -> None:
        """Raise InvalidArgument with all refusals, if there are any."""
        if self.refusals:
            items = "".join(f"\n- {refusal}" for refusal in dict.fromkeys(self.refusals))
            raise InvalidArgument(f"stack {stack} can't be deployed; nothing was changed:{items}")
