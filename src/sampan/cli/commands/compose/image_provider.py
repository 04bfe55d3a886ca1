"""Pulls and builds of services' images, with their progress in the display."""

from __future__ import annotations

from sampan.compose.apply.progress import StepReporter
from sampan.compose.apply.translate import choose_platform
from sampan.errors import SampanError
from sampan.lib.records import LightRecord

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from typing import Any

    from sampan.cli.commands.compose.context import ComposeContext
    from sampan.cli.commands.compose.display import StepDisplay
    from sampan.client.exchange import Response
    from sampan.compose.model.model import ComposeService, Project


def read_progress(context: ComposeContext, response: Response) -> Iterator[dict[str, Any]]:
    """Yield the messages of a pull or push. Raises SampanError for a failure among them."""
    for message in context.cli.client.iter_objects(response):
        if "error" in message or "errorDetail" in message:
            detail = message.get("errorDetail") or {}
            raise SampanError(str(detail.get("message") or message.get("error")))
        yield message


class CliImages(LightRecord, frozen=True):
    """The image provider that pulls and builds images for a Convergence."""

    context: ComposeContext
    project: Project
    display: StepDisplay
    quiet: bool = False
    quiet_build: bool = False

    def pull(self, service: ComposeService, reference: str) -> None:
        """Pull an image and report the progress under the service's name. Raises SampanError.

        For a service that can be built, the failure is shown as a warning, but is still raised.
        """
        reporter = StepReporter(self.display, service.name, is_compact=True)
        reporter.working("Pulling")
        try:
            self._stream_pull(service, reference)
        except SampanError as error:
            if service.build is not None:
                reporter.warning("Warning", error.message)
            else:
                reporter.failed(detail=error.message)
            raise
        reporter.done("Pulled")

    def _stream_pull(self, service: ComposeService, reference: str) -> None:
        """Pull for the service's platform, by default the tag `latest`.

        Raises SampanError. Unless quiet, reports each layer's status changes, but not its byte
        counts.
        """
        from sampan.cli.commands.images.transfer import request_pull
        from sampan.cli.references import split_reference

        name, tag = split_reference(reference)
        platform = choose_platform(self.project, service)
        response = request_pull(self.context.cli, name, tag or "latest", platform)
        for message in read_progress(self.context, response):
            if message.get("id") and not (self.quiet or message.get("progressDetail")):
                reporter = StepReporter(self.display, str(message["id"]), is_compact=True)
                reporter.done(str(message.get("status", "")))

    def build(self, services: Sequence[ComposeService]) -> None:
        """Build the services' images. Raises SampanError."""
        from sampan.cli.commands.compose.builds.runner import build_services

        extra_args = ["--quiet"] if self.quiet_build else []
        build_services(self.context, self.project, services, self.display, extra_args)
