"""The context that all backup jobs share: engine client, repository and progress output."""

from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from msgspec import Struct

from sampan.backup_worker.model import BackupIndex, decode_index
from sampan.backup_worker.output import StepCounter, send
from sampan.backup_worker.restic import Restic, ResticSnapshot
from sampan.backup_worker.retention import select_backups
from sampan.client.api import JSON_TYPE, Client
from sampan.client.errors import EngineError
from sampan.client.exchange import quote
from sampan.engine.backups.model import BackupSettings, BackupState, read_record
from sampan.engine.backups.restore_record import RestoreRecord, read_restores
from sampan.engine.backups.sources import EngineData
from sampan.engine.definitions.model import EngineDefinitions
from sampan.errors import Internal, NotFound, SampanError, SystemFailed
from sampan.lib.go.gotime import parse_ns
from sampan.lib.units import NANOS
from sampan.oci.image_config import ImageRunConfig
from sampan.wire import codec
from sampan.wire.container_views import StateView

INDEX_FILE = "index.json"


class InspectedImage(codec.Wire, frozen=True, kw_only=True):
    Id: str
    Size: int = 0
    RepoTags: list[str] = []  # noqa: RUF012 - msgspec copies it
    Config: ImageRunConfig = ImageRunConfig()


def format_error(error: SampanError | OSError) -> str:
    """Return the error's message for the user, without its hint."""
    if isinstance(error, OSError):
        return SystemFailed(error).message
    return error.detail if isinstance(error, EngineError) else error.message


def fetch_engine_data(client: Client) -> EngineData:
    return codec.convert(client.get("/backups/data"), EngineData)


def _is_empty(backup: ResticSnapshot) -> bool:
    """Return whether the backup has neither volumes nor containers."""
    return backup.tag_values["volumes"] == "0" and backup.tag_values["containers"] == "0"


class BackupSession(Struct, frozen=True):
    """A job's context. `problems` holds, by subject, errors that fail the job but don't stop it."""

    client: Client
    restic: Restic
    settings: BackupSettings
    # The job's work directory.
    work: Path
    steps: StepCounter
    problems: dict[str, str]

    @contextmanager
    def record_errors(self, *subjects: str) -> Iterator[None]:
        """Catch SampanError and OSError in the block, and record it as each subject's problem."""
        try:
            yield
        except (SampanError, OSError) as error:
            self.problems.update(dict.fromkeys(subjects, format_error(error)))

    @contextmanager
    def protect_from_prune(self, volumes: Iterable[str]) -> Iterator[None]:
        """Protect volumes from pruning during the block, in which their containers are created."""
        response = self.client.post_raw("/backups/kept", body=list(volumes))
        chunks = response.iter_chunks()  # keep a reference: dropping it closes the request
        with closing(response):
            next(chunks)
            yield

    def choose_backup(self, id_prefix: str, until_s: int = 0) -> ResticSnapshot:
        """Return the newest backup that matches `id_prefix` and was made before `until_s`, if set.

        Prefers non-empty backups, and among those this engine's. Warns if the backup is incomplete,
        or if other engines have matching backups. Raises NotFound.
        """
        backups = select_backups(self.restic.list_snapshots())
        matches = [
            backup
            for backup in backups
            if backup.id.startswith(id_prefix) or backup.short_id.startswith(id_prefix)
        ]
        if until_s:
            matches = [backup for backup in matches if parse_ns(backup.time) < until_s * NANOS]
        if not backups and not id_prefix:
            raise NotFound("the repository has no backup")
        if not matches:
            message = f"no such backup: {id_prefix}" if id_prefix else "no backup is that old"
            hint = "specify an ID from `sampan backup ls`, a date such as 2026-12-22, or latest"
            raise NotFound(message, hint=hint)
        non_empty = [backup for backup in matches if not _is_empty(backup)]
        local = [backup for backup in non_empty if backup.hostname == self.restic.host]
        selected = (local or non_empty or matches)[-1]
        for host, other in {backup.hostname: backup.short_id for backup in non_empty}.items():
            if host != selected.hostname:
                send(warning=f"The last backup of another engine, {host}, is --backup {other}")
        if selected.problem_count:
            name = selected.short_id
            send(warning=f"Warning: backup {name} is incomplete; `sampan backup ls` shows others")
        return selected

    def read_backup_state(self) -> BackupState:
        return read_record(self.work.parent / "state.json", BackupState)

    def read_restores(self) -> list[RestoreRecord]:
        """Return the unfinished restores. If this job is a restore, its own record is the last."""
        return read_restores(self.work.parent)

    def read_index(self, backup: ResticSnapshot) -> BackupIndex:
        """Read and decode the backup's index. Raises Unsupported for a newer format."""
        text = b"".join(self.restic.read_file(backup.short_id, INDEX_FILE))
        return decode_index(text, backup.short_id)

    def export_definitions(self, containers: Iterable[str] = ()) -> EngineDefinitions:
        """Return the engine's definitions, or only those of the named containers."""
        exported = self.client.get(
            "/sampan/definitions", [("container", container) for container in containers]
        )
        return codec.convert(exported, EngineDefinitions)

    def create_objects(self, definitions: EngineDefinitions) -> None:
        """Create the objects that don't exist yet, and forward the engine's warnings.

        Raises EngineError.
        """
        body = codec.encode(definitions)
        headers = {"Content-Type": JSON_TYPE}
        response = self.client.call("POST", "/sampan/definitions", headers=headers, body=body)
        for warning in codec.decode(response.read(), list[str]):
            send(warning=f"Warning: {warning}")

    def read_state(self, container: str) -> StateView:
        return codec.convert(self.client.get(f"/containers/{container}/json")["State"], StateView)

    def find_image(self, name: str) -> InspectedImage | None:
        image_info = self.client.find(f"/images/{quote(name, '/:@')}/json")
        return codec.convert(image_info, InspectedImage) if image_info else None

    def ensure_image(self, index: BackupIndex, image: str, *, tagged: bool = False) -> None:
        """Load a missing image from the backup; if `tagged`, apply its tags that are unused.

        Tells the client about a load. An image that the backup doesn't have is skipped. Raises
        Internal if the load fails.
        """
        if image in index.images and not self.find_image(image):
            send(text=f"Loading image {(index.tags.get(image) or [image])[0]}")
            archive = self.steps.count(self.restic.read_file(index.images[image], "image.tar"))
            response = self.client.call(
                "POST", "/images/load", query=[("quiet", "1")], body=archive
            )
            for message in self.client.iter_objects(response):
                if "error" in message:
                    raise Internal(f"loading image {image}: {message['error']}")
        for name in index.tags.get(image, ()) if tagged else ():
            if not self.find_image(name):
                repository, _, tag = name.rpartition(":")
                self.client.post(f"/images/{image}/tag", [("repo", repository), ("tag", tag)])
