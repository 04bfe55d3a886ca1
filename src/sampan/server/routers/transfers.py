"""Image transfers: pull and import, push, load, save."""

from collections.abc import Sequence
from typing import TypedDict

from aiohttp import web

from sampan.engine.images.remote.pull import Puller
from sampan.engine.images.remote.push import Pusher
from sampan.engine.images.tar import Importer, Loader, Saver
from sampan.errors import InvalidArgument
from sampan.lib.structs import BaseComponent
from sampan.oci.platform import Platform
from sampan.server import streams
from sampan.server.call import EngineCall
from sampan.server.direct_writer import DirectBodyWriter
from sampan.server.routes import EngineRoute

TAR = "application/x-tar"


class _ImportOptions(TypedDict):
    repo: str
    tag: str
    changes: Sequence[str]
    message: str
    platform: Platform | None


class TransfersRouter(BaseComponent, kw_only=True):
    puller: Puller
    importer: Importer
    pusher: Pusher
    loader: Loader
    saver: Saver

    def routes(self) -> list[EngineRoute]:
        return [
            EngineRoute("POST", "/images/create", self.create),
            EngineRoute("POST", "/images/load", self.load),
            EngineRoute("GET", "/images/get", self.save),
            EngineRoute("GET", "/images/{name:.*}/get", self.save_one),
            EngineRoute("POST", "/images/{name:.*}/push", self.push),
        ]

    async def create(self, call: EngineCall) -> web.StreamResponse:
        """Pull `fromImage`, or else import `fromSrc`, and stream the progress.

        `fromSrc` is a URL, or `-` for a tar archive in the body. Raises InvalidArgument if both are
        missing.
        """
        name = call.text("fromImage")
        source = call.text("fromSrc")
        if name:
            items = self.puller.pull(
                name,
                tag=call.text("tag"),
                platform=call.platform(),
                credentials=call.credentials(),
            )
            return await streams.send_progress(call, items)
        if not source:
            raise InvalidArgument("fromImage or fromSrc is needed")
        options: _ImportOptions = {
            "repo": call.text("repo"),
            "tag": call.text("tag"),
            "changes": call.texts("changes"),
            "message": call.text("message"),
            "platform": call.platform(),
        }
        if source == "-":
            items = self.importer.import_(call.chunks(), **options)
        else:
            items = self.importer.import_url(source, **options)
        return await streams.send_progress(call, items)

    async def push(self, call: EngineCall) -> web.StreamResponse:
        """Push the image with the X-Registry-Auth credentials, and stream the progress."""
        name = call.params["name"]
        tag = call.text("tag")
        items = self.pusher.push(
            name, tag=tag, platform=call.platform(), credentials=call.credentials()
        )
        return await streams.send_progress(call, items)

    async def load(self, call: EngineCall) -> web.StreamResponse:
        """Load images from the body's archive, and stream the progress; `quiet` by default."""
        # Quiet by default, contrary to the API documentation: docker-py expects the response to
        # begin only once the images are loaded.
        items = self.loader.load(
            call.chunks(),
            quiet=call.flag("quiet", default=True),
            platforms=call.repeated_platforms(),
        )
        return await streams.send_progress(call, items)

    async def save(self, call: EngineCall) -> web.StreamResponse:
        """Send the images in `names`, repeated or comma-separated, as one tar archive."""
        names = [name for text in call.texts("names") for name in text.split(",")]
        return await self._send_archive(call, names)

    async def save_one(self, call: EngineCall) -> web.StreamResponse:
        """Send the image named in the path as a tar archive."""
        return await self._send_archive(call, [call.params["name"]])

    async def _send_archive(self, call: EngineCall, names: Sequence[str]) -> web.StreamResponse:
        """Stream the images as one tar archive, limited to the query's `platform` values."""
        writer = DirectBodyWriter(call)
        chunks = self.saver.save(names, call.repeated_platforms(), writer)
        return await streams.send_bytes(call, chunks, TAR, writer=writer)
