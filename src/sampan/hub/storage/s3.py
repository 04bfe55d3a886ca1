"""Blobs as objects of an S3-compatible store:

    s3://BUCKET/PREFIX/blobs/sha256/ab/abcdef...
    s3://BUCKET/PREFIX/uploads/ID/START           in a shared bucket: see v2/shared_uploads.py

An upload is staged in the hub's root, as with files, and is uploaded after its digest is verified.
Large blobs use parallel multipart uploads. Objects are created atomically. Credentials are found
where AWS's own tools find them (environment, ~/.aws, instance role). Failed requests raise
ObjectStoreFailed.
"""

from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from datetime import datetime
from pathlib import Path
from typing import Any, BinaryIO
from urllib.parse import urlsplit

from sampan.errors import InvalidArgument, Unavailable, Unsupported
from sampan.hub.storage.driver import BlobMissing, StoredBlob

PART_BYTES = 16 << 20  # S3 takes parts of 5 MiB to 5 GiB, at most 10,000
MAX_CONCURRENT_PARTS = 4
MAX_CONNECTIONS = 32  # pulls hold one each while they run
PRESIGNED_URL_TTL_S = 1200  # a download must start within this time, but may finish later
_NOT_FOUND_CODES = frozenset({"404", "NoSuchKey", "NotFound"})


class ObjectStoreFailed(Unavailable):
    def __init__(self, error: Exception) -> None:
        super().__init__(f"the object store can't be used: {error}")


class S3Driver:
    """Stores blobs in a bucket, through one thread-safe client."""

    def __init__(self, url: str, *, endpoint: str = "", region: str = "") -> None:
        """Create the client. Raises InvalidArgument for a bad URL, Unsupported without boto3."""
        parts = urlsplit(url)
        if parts.scheme != "s3" or not parts.netloc:
            raise InvalidArgument(f"{url!r} is not s3://BUCKET or s3://BUCKET/PREFIX")
        self._bucket = parts.netloc
        prefix = parts.path.strip("/")
        self._prefix = f"{prefix}/blobs/" if prefix else "blobs/"
        self._client, self._transfer, self._errors = _make_client(endpoint, region)

    def put(self, digest: str, staged: Path) -> None:
        """Upload the staged file as the blob `digest`, then delete the file."""
        with self._translate_errors():
            self._client.upload_file(
                str(staged), self._bucket, self._make_blob_key(digest), Config=self._transfer
            )
        staged.unlink(missing_ok=True)

    def find_size(self, digest: str) -> int | None:
        try:
            with self._translate_errors(digest):
                response = self._client.head_object(
                    Bucket=self._bucket, Key=self._make_blob_key(digest)
                )
        except BlobMissing:
            return None
        return int(response["ContentLength"])

    def local_path(self, digest: str) -> Path | None:
        """Return None, because blobs in a bucket have no local file."""
        return None

    def presign_url(self, digest: str) -> str | None:
        """Return a download URL that is valid for PRESIGNED_URL_TTL_S, even for a missing blob."""
        with self._translate_errors():
            return str(
                self._client.generate_presigned_url(
                    "get_object",
                    Params={"Bucket": self._bucket, "Key": self._make_blob_key(digest)},
                    ExpiresIn=PRESIGNED_URL_TTL_S,
                )
            )

    @contextmanager
    def open(self, digest: str, start: int, end: int) -> Iterator[BinaryIO]:
        """Stream the blob's bytes from `start` to `end` (exclusive). Raises BlobMissing."""
        with self._translate_errors(digest):
            response = self._client.get_object(
                Bucket=self._bucket,
                Key=self._make_blob_key(digest),
                Range=f"bytes={start}-{end - 1}",
            )
        body = response["Body"]
        try:
            yield body
        finally:
            body.close()

    def remove(self, digest: str) -> None:
        with self._translate_errors():
            self._client.delete_object(Bucket=self._bucket, Key=self._make_blob_key(digest))

    def list(self) -> Iterator[StoredBlob]:
        for key, size, modified in self._list_objects(self._prefix):
            algorithm, _, rest = key.removeprefix(self._prefix).partition("/")
            digest = f"{algorithm}:{rest.rpartition('/')[2]}"
            yield StoredBlob(digest, size, int(modified.timestamp() * 1e9))

    def _list_objects(self, prefix: str) -> Iterator[tuple[str, int, datetime]]:
        """Yield key, size and time of all objects below `prefix`; S3 lists a thousand a page."""
        pages = self._client.get_paginator("list_objects_v2")
        with self._translate_errors():
            for page in pages.paginate(Bucket=self._bucket, Prefix=prefix):
                for stored_object in page.get("Contents", ()):
                    yield (
                        stored_object["Key"],
                        int(stored_object["Size"]),
                        stored_object["LastModified"],
                    )

    def put_chunk(self, upload_id: str, start: int, staged: Path) -> None:
        """Store an upload's bytes from `start` on, for other hubs: see v2/shared_uploads.py."""
        with staged.open("rb") as file, self._translate_errors():
            file.seek(start)
            self._client.upload_fileobj(
                file, self._bucket, self._make_chunk_key(upload_id, start), Config=self._transfer
            )

    def list_chunks(self, upload_id: str) -> Sequence[tuple[int, int]]:
        """Return the start and end offsets of the upload's chunks in the bucket."""
        prefix = self._make_chunk_key(upload_id)
        starts = (
            (int(key.removeprefix(prefix)), size) for key, size, _ in self._list_objects(prefix)
        )
        return [(start, start + size) for start, size in starts]

    @contextmanager
    def open_chunk(self, upload_id: str, start: int) -> Iterator[BinaryIO]:
        """Stream the upload's chunk at `start`.

        Raises ObjectStoreFailed if it is missing or can't be opened; read errors are not
        translated.
        """
        with self._translate_errors():
            response = self._client.get_object(
                Bucket=self._bucket, Key=self._make_chunk_key(upload_id, start)
            )
        with closing(response["Body"]) as body:
            yield body

    def remove_chunks(self, upload_id: str) -> None:
        for start, _ in self.list_chunks(upload_id):
            with self._translate_errors():
                self._client.delete_object(
                    Bucket=self._bucket, Key=self._make_chunk_key(upload_id, start)
                )

    def _make_chunk_key(self, upload_id: str, start: int | None = None) -> str:
        """Return the object key of the upload's chunk at `start`, or the prefix of all."""
        prefix = self._prefix.removesuffix("blobs/") + f"uploads/{upload_id}/"
        return prefix if start is None else f"{prefix}{start:015}"

    def _make_blob_key(self, digest: str) -> str:
        """Return the blob's object key in the bucket."""
        algorithm, _, encoded = digest.partition(":")
        return f"{self._prefix}{algorithm}/{encoded[:2]}/{encoded}"

    @contextmanager
    def _translate_errors(self, digest: str = "") -> Iterator[None]:
        """Turn boto3's errors into ObjectStoreFailed, or BlobMissing if `digest` isn't there."""
        try:
            yield
        except self._errors as error:
            response: dict[str, Any] = getattr(error, "response", {})
            if digest and response.get("Error", {}).get("Code") in _NOT_FOUND_CODES:
                raise BlobMissing(digest) from error
            raise ObjectStoreFailed(error) from error


def _make_client(endpoint: str, region: str) -> tuple[Any, Any, tuple[type[Exception], ...]]:
    """Return the S3 client, its upload settings and its error classes.

    boto3 is imported only here because it is optional and slower to import than the rest of the
    hub. Raises Unsupported if it is not installed.
    """
    try:
        import boto3
        from boto3.exceptions import Boto3Error
        from boto3.s3.transfer import TransferConfig
        from botocore.config import Config
        from botocore.exceptions import BotoCoreError, ClientError
    except ModuleNotFoundError as error:
        raise Unsupported(
            "the library for S3 is not installed", hint="pip install boto3"
        ) from error
    settings = Config(
        max_pool_connections=MAX_CONNECTIONS,
        retries={"mode": "standard", "max_attempts": 4},
        request_checksum_calculation="when_required",  # non-AWS stores reject newer checksums
        response_checksum_validation="when_required",
        signature_version="s3v4",  # presigned URLs otherwise use the older signature version
        s3={"addressing_style": "path"} if endpoint else {},
    )
    client = boto3.session.Session().client(
        "s3",
        endpoint_url=endpoint or None,
        region_name=region or ("us-east-1" if endpoint else None),
        config=settings,
    )
    transfer = TransferConfig(
        multipart_threshold=PART_BYTES,
        multipart_chunksize=PART_BYTES,
        max_concurrency=MAX_CONCURRENT_PARTS,
    )
    return client, transfer, (Boto3Error, BotoCoreError, ClientError)
