"""Jobs and their runs in the database. All methods block.

job/<job id>                        the job with its latest run
run/<job id>/<iteration>/<run id>   each run; the latest is written together with its job
kept/<time>/<job id>                a removed job whose runs were kept
removed/<project>                   a Compose project from which a scheduled job was removed
"""

from contextlib import suppress

from msgspec import Struct

from sampan.errors import NotFound
from sampan.rpc.jobs import JobInfo, JobRun
from sampan.store.metadata import Documents
from sampan.wire import codec
from sampan.wire.buildkit.protobuf import Message, decode, encode, message, text
from sampan.wire.containers import CreateRequest
from sampan.wire.extensions.egress_formats import add_format_line, strip_format_line

EGRESS_FORMAT = 2  # of a job with an egress allowlist
MAX_RETAINED_HISTORIES = 1000  # of removed jobs: each `compose run` of a job leaves one


class JobRecord(Message):
    """A job, and the decisions about it that the next daemon must carry out.

    `final_state` is the state that the current run will get. `removal`, once the job is to be
    removed, says what becomes of its runs.
    """

    job: JobInfo = message(1, JobInfo)
    final_state: str = text(2)
    removal: str = text(3)


class JobStore(Struct, frozen=True):
    documents: Documents

    def load(self) -> list[JobRecord]:
        """Return the records of all jobs, including those that are being removed."""
        records = []
        for key in self.documents.list_ids("job/"):
            with suppress(NotFound):  # removed meanwhile
                body = strip_format_line(self.documents.get(key), EGRESS_FORMAT)
                records.append(decode(JobRecord, body))
        return records

    def list_images(self) -> list[str]:
        """Return the names of the images that the jobs run or mount."""
        specs = [
            stored_job.job.spec.container_spec for stored_job in self.load() if stored_job.job.spec
        ]
        requests = [codec.decode(spec, CreateRequest) for spec in specs]
        mounts = [
            mount
            for request in requests
            if request.HostConfig
            for mount in request.HostConfig.Mounts or ()
        ]
        return [request.Image for request in requests] + [
            mount.Source for mount in mounts if mount.Type == "image"
        ]

    def save(self, record: JobRecord) -> None:
        """Store the job and its latest run in one write."""
        bodies = {f"job/{record.job.id}": add_format_line(encode(record), EGRESS_FORMAT)}
        if run := record.job.latest_run:
            bodies[f"run/{run.job_id}/{run.iteration:012}/{run.id}"] = encode(run)
        self.documents.put_many(bodies)

    def list_runs(self, job_id: str) -> list[str]:
        """Return the keys of a job's runs, newest first. A key ends with its run's id."""
        return sorted(self.documents.list_ids(f"run/{job_id}/"), reverse=True)

    def read_runs(self, keys: list[str]) -> list[JobRun]:
        """Return the runs of these keys, except for those that were deleted meanwhile."""
        runs = []
        for key in keys:
            with suppress(NotFound):
                runs.append(decode(JobRun, self.documents.get(key)))
        return runs

    def remove(self, job_id: str, now_ns: int) -> None:
        """Delete a job. Its runs are retained until `list_expired_histories` returns the job."""
        if self.list_runs(job_id):
            self.documents.put(f"kept/{now_ns:020}/{job_id}", b"")
        self.documents.remove(f"job/{job_id}")

    def record_unscheduled(self, project: str) -> None:
        """Record that a scheduled job of this Compose project was removed."""
        self.documents.put(f"removed/{project}", b"")

    def list_unscheduled(self) -> list[str]:
        """Return the Compose projects from which a scheduled job was ever removed."""
        return [key.removeprefix("removed/") for key in self.documents.list_ids("removed/")]

    def list_expired_histories(self) -> list[str]:
        """Return the keys of the oldest removed jobs, beyond the limit. Each ends with the id."""
        return sorted(self.documents.list_ids("kept/"))[:-MAX_RETAINED_HISTORIES]
