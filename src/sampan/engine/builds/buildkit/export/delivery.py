"""Exports a built image to registries, archives and OCI layouts.

push=true                  with the credentials of the client
registry.insecure=true     a registry without TLS, or with an untrusted certificate
type=docker|oci            one archive, as `docker save` writes it
...,tar=false              its blobs, into a directory on the client; the client writes
                           its index from the exporter response
"""

from base64 import b64encode
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from sampan.engine.builds.buildkit.export.attester import ExportCall
from sampan.engine.builds.buildkit.export.attributes import is_disabled, is_enabled
from sampan.engine.builds.buildkit.export.file_send import OutputNotAccepted, send_bytes
from sampan.engine.builds.buildkit.export.manifests import StoredResult
from sampan.engine.builds.buildkit.export.names import list_names
from sampan.engine.builds.buildkit.session.attachables import SessionCredentials
from sampan.engine.builds.buildkit.session.client_store import ClientStore
from sampan.engine.builds.buildkit.session.sessions import ClientSessions
from sampan.engine.builds.buildkit.vertices import VertexProgress
from sampan.engine.builds.cache_store import copy_blob
from sampan.engine.images.remote.push import Pusher
from sampan.lib.concurrency.thread_streams import BlockingSink, stream_from_thread
from sampan.oci.descriptor import Descriptor
from sampan.oci.digest import Digest
from sampan.oci.reference import Reference
from sampan.store.images import NamedImage
from sampan.store.layout.save import ImageSaver
from sampan.store.layout.save_published import PublishedCopy, find_published_copy
from sampan.store.storage import StoreUser
from sampan.wire.buildkit.content import EXPORT_STORE, WRITE


class ResultSender(StoreUser, kw_only=True):
    pusher: Pusher
    sessions: ClientSessions

    async def push(
        self,
        named_image: NamedImage,
        names: Sequence[Reference],
        call: ExportCall,
        vertex: VertexProgress,
    ) -> dict[str, str]:
        """Push the image under each name; return the exporter response of the last push."""
        response: dict[str, str] = {}
        for name in names:
            digest = await self._push(named_image, name, call, vertex)
            if digest:
                named_image = NamedImage(named_image.image, digest)
                root_descriptor = await self.workers.run(
                    self.images.root_manifests.find_descriptor, digest
                )
                response = (
                    make_exporter_response(root_descriptor)
                    if root_descriptor is not None
                    else {"containerimage.digest": digest}
                )
        return response

    async def _push(
        self, named_image: NamedImage, name: Reference, call: ExportCall, vertex: VertexProgress
    ) -> Digest | None:
        """Push the image under one name, and return its digest in the registry, if reported.

        Shows the progress on `vertex`. Records the digest locally unless `store=false`.
        """
        client = SessionCredentials(partial(self.sessions.get, call.session))
        aux: Mapping[str, Any] = {}
        async for item in self.pusher.push_image(
            named_image,
            name,
            credentials=await client.for_domain(name.domain),
            insecure=is_enabled(call.exporter, "registry.insecure"),
            record_digest=not is_disabled(call.exporter, "store"),
        ):
            aux = item.get("aux") or aux
            _report_push_progress(item, name, vertex)
        vertex.update_status(f"pushing manifest for {name}", done=True)
        return aux.get("Digest")

    async def send(self, published: StoredResult, call: ExportCall) -> dict[str, str]:
        """Send the image to the client as an archive or blobs; return the exporter response.

        The caller reports progress. Raises OutputNotAccepted if the client's session does not
        accept the output.
        """
        caller = await self.sessions.get(call.session)
        names = list_names(call.exporter)
        copy = await self.workers.run(self._find_blobs, published, names)
        if is_disabled(call.exporter, "tar"):
            if not caller.supports(WRITE):
                raise OutputNotAccepted
            store = ClientStore(caller, EXPORT_STORE)
            for digest in reversed(copy.blobs):  # referenced blobs before their manifests
                size = await self.workers.run(self.content.size, digest)
                blob = Descriptor(mediaType="", digest=digest, size=size)
                await copy_blob(store, blob, self.content, self.workers)
        else:
            write = partial(self._write_archive, copy)
            await send_bytes(caller, call.exporter_index, stream_from_thread(write))
        name_entry = {"image.name": ",".join(map(str, names))} if names else {}
        return {**make_exporter_response(published.descriptor), **name_entry}

    def _find_blobs(self, published: StoredResult, names: Sequence[Reference]) -> PublishedCopy:
        """Collect the stored manifests and blobs of a build's result, for its export."""
        copy = find_published_copy(self.images, self.content, published.named_image, names)
        assert copy is not None  # all of it was written a moment ago, and is leased
        return replace(copy, root=published.descriptor)

    def _write_archive(self, copy: PublishedCopy, out: BlockingSink) -> None:
        ImageSaver(self.content).save([], out, [copy])


def make_exporter_response(root_descriptor: Descriptor) -> dict[str, str]:
    """Return `containerimage.digest` and `containerimage.descriptor` (base64 JSON) for
    `root_descriptor`.
    """
    return {
        "containerimage.digest": root_descriptor.digest,
        "containerimage.descriptor": b64encode(msgspec.json.encode(root_descriptor)).decode(),
    }


def _report_push_progress(item: Mapping[str, Any], name: Reference, vertex: VertexProgress) -> None:
    """Show one progress object of a push as a layer's status line.

    Ignores objects without a layer, "Preparing" and "Waiting". Any status but "Pushing" completes
    the line.
    """
    detail = item.get("progressDetail") or {}
    layer = str(item.get("id", ""))
    text = str(item.get("status", ""))
    if not layer or text in {"Preparing", "Waiting"}:
        return
    vertex.update_status(
        f"pushing layer {layer}",
        current=int(detail.get("current") or 0),
        total=int(detail.get("total") or 0),
        done=text != "Pushing",
    )
