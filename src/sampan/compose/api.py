"""The Engine API calls that Compose needs: one method per request, plain JSON in and out.

Thread-safe, because the client holds no connection between calls. Methods return untyped JSON,
which callers parse into their own records. For a missing object, `find_...` methods return None and
other methods raise EngineError with status 404.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any

from sampan.client.api import Client, Hijacked, encode_filters
from sampan.client.errors import EngineError
from sampan.client.exchange import Response, quote
from sampan.errors import SampanError, Unavailable
from sampan.wire.extensions.features import (
    DATA_ROLLBACK,
    PROJECT_FILES,
    READY_PROGRESS,
    RECORDER,
    ROLLING_UPDATES,
    UPDATE_PREVIEW,
)

Json = dict[str, Any]
Query = list[tuple[str, str]]
FORBIDDEN = 403
NOT_FOUND = 404
INTERNAL_ERROR = 500


@contextmanager
def ignore_not_found() -> Iterator[None]:
    """Suppress the engine's error for a missing object."""
    try:
        yield
    except EngineError as error:
        if error.status != NOT_FOUND:
            raise


class EngineApi:
    """Requests to one engine."""

    def __init__(self, client: Client) -> None:
        self.client = client

    # Containers

    def list_containers(self, labels: Sequence[str], *, all_states: bool = True) -> list[Json]:
        """Return summaries of containers with all labels; only running without `all_states`."""
        query: Query = [("all", "1")] if all_states else []
        query += encode_filters({"label": list(labels)})
        return list(self.client.get("/containers/json", query))

    def inspect_container(self, container: str) -> Json:
        details: Json = self.client.get(_make_container_path(container, "/json"))
        return details

    def create_container(self, name: str, platform: str, body: Json) -> Json:
        """Create a container and return the response, which contains its ID and warnings."""
        query: Query = [("name", name)] if name else []
        if platform:
            query.append(("platform", platform))
        response: Json = self.client.post("/containers/create", query, body)
        return response

    def create_and_start(self, containers: Sequence[Json]) -> Iterator[Json] | None:
        """Create and start all containers in one request, and return the stream of results.

        Returns None and changes nothing if the last response was not from Sampan, or if the engine
        does not have the route or rejects a container.
        """
        if "+sampan" not in self.client.server_header:
            return None
        try:
            response = self.client.post_raw("/sampan/containers", body={"Containers": containers})
        except EngineError:
            return None
        return self.client.iter_objects(response)

    def replace_container(self, container: str, body: Json) -> Iterator[Json]:
        """Ask the engine to replace a container, and return the stream of its stages."""
        path = f"/sampan/containers/{quote(container)}/replace"
        return self.client.iter_objects(self.client.post_raw(path, body=body))

    def resume_replacement(self, container: str, error: str = "") -> None:
        """Resume a replacement that is waiting for the client.

        `error` reports a failed step, and is truncated to 1000 characters.
        """
        self.client.post(f"/sampan/containers/{container}/proceed", [("error", error[:1000])])

    def record_change(self, project: str, body: Json) -> bool:
        """Record the start or failure of a change, and return whether it was recorded.

        Returns False if the engine has no history or refuses the request. Raises EngineError only
        on a conflict, or if the failed request asked for snapshots.
        """
        if not self.client.has_feature(ROLLING_UPDATES):
            return False
        try:
            self.client.post(f"/sampan/projects/{quote(project)}/history", body=body)
        except EngineError as error:
            if body.get("Snapshot") or error.status == 409:
                raise
            return False  # a proxy that allows only Docker's routes
        return True

    def list_changes(self, project: str) -> list[Json]:
        """Return the project's history, including failures. Requires ROLLING_UPDATES."""
        self.client.require(ROLLING_UPDATES, "a project's history")
        path = f"/sampan/projects/{quote(project)}/history"
        return list(self.client.get(path, [("failed", "1")]))

    def list_updating(self, project: str) -> list[str]:
        """Return the ids of the containers that an earlier command is still replacing.

        Returns [] if the engine does not have the feature, or responds with 403 or 404.
        """
        if not self.client.has_feature(UPDATE_PREVIEW):
            return []
        try:
            return list(self.client.get(f"/sampan/projects/{quote(project)}/updating"))
        except EngineError as error:
            if error.status not in {FORBIDDEN, NOT_FOUND}:  # a proxy for Docker's routes
                raise
            return []

    def restore_data(self, project: str, body: Json) -> Json:
        """Restore container data to its state before the changes; return a DataRollbackResult.

        Raises EngineTooOld if the engine does not support DATA_ROLLBACK.
        """
        self.client.require(DATA_ROLLBACK, "rollback --with-data")
        return dict(self.client.post(f"/sampan/projects/{quote(project)}/data", body=body))

    def preview_update(self, container: str, request: Json) -> Json | None:
        """Preview whether an update would cause downtime, and how a failure would affect data.

        Returns None if no preview is available; the update itself then reports any error.
        """
        if self.client.has_feature(UPDATE_PREVIEW):
            with suppress(EngineError):
                path = f"/sampan/containers/{container}/forecast"
                return dict(self.client.post(path, body=request))
        return None

    def fetch_diagnosis(self, container: str) -> str:
        """Return the lines with the cause of a container's failure and its fix.

        Returns "" if the engine has no recorder or no diagnosis, or if the request fails.
        """
        from sampan.wire.recorder.formatting import format_diagnosis

        try:
            if not self.client.has_feature(RECORDER):
                return ""
            timeline = self.client.get("/sampan/history", [("name", container), ("limit", "1")])
        except SampanError:  # the caller reports the failure itself
            return ""
        diagnosis = timeline.get("Diagnosis")
        if not diagnosis:
            return ""
        return format_diagnosis(
            diagnosis["Cause"], diagnosis["Fix"], is_likely=diagnosis["IsLikely"]
        )

    def await_ready(self, container: str, report: Callable[[str], None] | None = None) -> None:
        """Wait until a container is ready as in an update.

        Raises EngineError with the reason. While the container is not ready, `report` periodically
        receives a progress line, if the engine supports that. A 404 (removed container, or not
        Sampan) counts as ready.
        """
        path = f"/sampan/containers/{container}/ready"
        try:
            if report and self.client.has_feature(READY_PROGRESS):
                response = self.client.post_raw(path, [("progress", "1")])
                _follow_readiness(self.client.iter_objects(response), report)
            else:
                self.client.post(path)
        except EngineError as error:
            # the container was auto-removed, or the engine is not Sampan
            if error.status != NOT_FOUND:
                raise

    def start_container(self, container: str) -> None:
        self.client.post(_make_container_path(container, "/start"))

    def stop_container(self, container: str, timeout_s: int | None = None) -> None:
        query = [] if timeout_s is None else [("t", str(timeout_s))]
        self.client.post(_make_container_path(container, "/stop"), query)

    def restart_container(self, container: str, timeout_s: int | None = None) -> None:
        query = [] if timeout_s is None else [("t", str(timeout_s))]
        self.client.post(_make_container_path(container, "/restart"), query)

    def kill_container(self, container: str, signal: str) -> None:
        self.client.post(_make_container_path(container, "/kill"), [("signal", signal)])

    def pause_container(self, container: str) -> None:
        self.client.post(_make_container_path(container, "/pause"))

    def unpause_container(self, container: str) -> None:
        self.client.post(_make_container_path(container, "/unpause"))

    def rename_container(self, container: str, name: str) -> None:
        self.client.post(_make_container_path(container, "/rename"), [("name", name)])

    def remove_container(
        self, container: str, *, volumes: bool = False, force: bool = False
    ) -> None:
        """Remove a container; do nothing if it does not exist."""
        query = [(name, "1") for name, is_set in (("v", volumes), ("force", force)) if is_set]
        with ignore_not_found():
            self.client.delete(_make_container_path(container), query)

    def wait_container(self, container: str) -> int:
        """Block until the container has stopped, and return its exit status."""
        response = self.client.post(_make_container_path(container, "/wait"))
        return int(response["StatusCode"])

    def list_processes(self, container: str) -> Json:
        """Return the container's `top` response, with `Titles` and `Processes`."""
        processes: Json = self.client.get(_make_container_path(container, "/top"))
        return processes

    def stream_logs(self, container: str, query: Query) -> Response:
        return self.client.call("GET", _make_container_path(container, "/logs"), query=query)

    def attach(self, container: str) -> Hijacked:
        """Attach to the container's live stdout and stderr, without stdin or earlier logs."""
        query = [("stderr", "1"), ("stdout", "1"), ("stream", "1")]
        return self.client.hijack(_make_container_path(container, "/attach"), query)

    def put_archive(
        self, container: str, path: str, archive: bytes, *, copy_owner: bool = False
    ) -> None:
        """Extract a tar archive at `path`, never swapping a directory and a non-directory.

        With `copy_owner`, sends `copyUIDGID`.
        """
        query = [("noOverwriteDirNonDir", "true"), ("path", path)]
        if copy_owner:
            query.append(("copyUIDGID", "true"))
        self.client.call(
            "PUT",
            _make_container_path(container, "/archive"),
            query=query,
            headers={"Content-Type": "application/x-tar"},
            body=archive,
        ).read()

    def exec(self, container: str, body: Json, sink: Callable[[Iterator[bytes]], object]) -> int:
        """Run a process to completion and return its exit status; `sink` reads framed output."""
        exec_id = self.client.post(_make_container_path(container, "/exec"), body=body)["Id"]
        response = self.client.post_raw(
            f"/exec/{exec_id}/start", body={"Detach": False, "Tty": False}
        )
        sink(response.iter_chunks())
        return int(self.client.get(f"/exec/{exec_id}/json")["ExitCode"] or 0)

    # Networks, volumes, images

    def find_network(self, name: str) -> Json | None:
        network: Json | None = self.client.find(f"/networks/{quote(name)}")
        return network

    def list_networks(self, labels: Sequence[str]) -> list[Json]:
        return list(self.client.get("/networks", encode_filters({"label": list(labels)})))

    def create_network(self, body: Json) -> str:
        """Create a network and return its ID."""
        return str(self.client.post("/networks/create", body=body)["Id"])

    def remove_network(self, network: str) -> None:
        self.client.delete(f"/networks/{quote(network)}")

    def connect(self, network: str, container: str, endpoint: Json) -> None:
        """Connect a container to a network with the given endpoint settings."""
        body = {"Container": container, "EndpointConfig": endpoint}
        self.client.post(f"/networks/{quote(network)}/connect", body=body)

    def disconnect(self, network: str, container: str) -> None:
        """Force-disconnect a container from a network."""
        body = {"Container": container, "Force": True}
        self.client.post(f"/networks/{quote(network)}/disconnect", body=body)

    def find_volume(self, name: str) -> Json | None:
        volume: Json | None = self.client.find(f"/volumes/{quote(name)}")
        return volume

    def list_volumes(self, labels: Sequence[str]) -> list[Json]:
        response = self.client.get("/volumes", encode_filters({"label": list(labels)}))
        return list(response["Volumes"] or ())

    def create_volume(self, body: Json) -> None:
        self.client.post("/volumes/create", body=body)

    def remove_volume(self, name: str) -> None:
        """Force-remove a volume."""
        self.client.delete(f"/volumes/{quote(name)}", [("force", "1")])

    def find_image(self, image: str) -> Json | None:
        details: Json | None = self.client.find(f"/images/{quote(image, '/:@')}/json")
        return details

    def list_images(self, labels: Sequence[str]) -> list[Json]:
        """Return the images that have these labels and a name."""
        query = encode_filters({"label": list(labels), "dangling": ["false"]})
        return list(self.client.get("/images/json", query))

    def import_image(self, name: str, archive: Iterable[bytes], labels: Mapping[str, str]) -> str:
        """Import a tar archive as a labeled image, and return its ID. Raises EngineError."""
        query = [("fromSrc", "-"), ("repo", name)]
        query += [("changes", f"LABEL {key}={value}") for key, value in labels.items()]
        response = self.client.call("POST", "/images/create", query=query, body=archive)
        *_, last = self.client.iter_objects(response)
        if "error" in last:
            raise EngineError(INTERNAL_ERROR, last["error"])
        return str(last["status"])

    def remove_image(self, image: str) -> None:
        self.client.delete(f"/images/{quote(image, '/:@')}")

    # The engine

    def describe_files(self, paths: Sequence[str], containers: Sequence[str]) -> Json | None:
        """Return the engine's report on host paths and container mounts.

        The report is a `ProjectFileState` (engine/project_files.py). Returns None if the engine
        does not have the feature, or responds with 403 or 404.
        """
        if not self.client.has_feature(PROJECT_FILES):
            return None
        query = [("path", path) for path in paths]
        query += [("container", container) for container in containers]
        try:
            report: Json = self.client.get("/sampan/files", query)
        except EngineError as error:
            if error.status not in {FORBIDDEN, NOT_FOUND}:  # a proxy for Docker's routes
                raise
            return None
        return report

    def stream_events(self, query: Query) -> Response:
        return self.client.call("GET", "/events", query=query)


def _follow_readiness(stages: Iterable[Json], report: Callable[[str], None]) -> None:
    """Report progress until the container is ready.

    Raises EngineError if the wait fails, and Unavailable if the stream ends early.
    """
    for stage in stages:
        if "Error" in stage:
            raise EngineError(stage["Error"]["Status"], stage["Error"]["Message"])
        if stage["Stage"] == "done":
            return
        report(stage["Progress"])
    raise Unavailable("the engine stopped while a container was starting")


def _make_container_path(container: str, suffix: str = "") -> str:
    return f"/containers/{quote(container)}{suffix}"
