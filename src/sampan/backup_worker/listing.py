"""List a repository's backups, and the contents of a backup."""

from sampan.backup_worker.layers import list_files
from sampan.backup_worker.model import BackupIndex
from sampan.backup_worker.output import send
from sampan.backup_worker.restic import Restic, ResticSnapshot
from sampan.backup_worker.targets import find_target
from sampan.engine.backups.model import BackupState
from sampan.engine.backups.sources import PROJECT
from sampan.errors import NotFound

_ROWS_PER_MESSAGE = 1000  # rows of a file listing


def send_backups(backups: list[ResticSnapshot], state: BackupState) -> None:
    """Send the backups, newest first, with the next scheduled time and the last failure.

    The listing is `{"Backups": rows, "Next": Unix seconds, "Failure": text}`.
    """
    rows = [
        {
            "ID": backup.short_id,
            "Created": backup.time,
            "Engine": backup.hostname,
            "Volumes": int(backup.tag_values["volumes"]),
            "Containers": int(backup.tag_values["containers"]),
            "Size": int(backup.tag_values["size"]),
            "Problems": backup.problem_count,
            "Test": state.tests.get(backup.short_id, ""),
        }
        for backup in reversed(backups)
    ]
    send(listing={"Backups": rows, "Next": state.due_ns // 10**9, "Failure": state.failure})


def send_content(index: BackupIndex) -> None:
    """Send a backup's volumes, paths and dumps, named as `restore` accepts them.

    Each row has `Name`, `Size` (None if unknown) and `Users`; volumes and paths also have
    `Projects`.
    """
    projects = {
        container.Name: (container.Request.Labels or {}).get(PROJECT, "")
        for container in index.definitions.Containers
    }
    rows: list[dict[str, object]] = []
    for tree in index.trees:
        for part in (tree, *tree.nested):
            name = part.volume or part.path
            size_bytes = part.size_bytes if index.version > 1 else None
            project_names = sorted({projects.get(user, "") for user in part.users} - {""})
            rows.append(
                {"Name": name, "Size": size_bytes, "Users": part.users, "Projects": project_names}
            )
    rows += [
        {"Name": f"--dump {name}", "Size": index.dump_sizes.get(name), "Users": [name]}
        for name in index.dumps
    ]
    send(listing=rows)


def send_files(restic: Restic, index: BackupIndex, target: str, *, is_recursive: bool) -> None:
    """Send the entries of a directory in the backup, or the entry of a file.

    Rows have `Name` (ending in "/" for a directory), `Size` and `Changed`, and are sent in batches.
    Raises NotFound.
    """
    tree = find_target(restic, index, target).narrow()
    files = list_files(restic, tree, is_recursive=is_recursive)
    if not files:
        raise NotFound(f"the backup doesn't have {target}")
    rows = [
        {
            "Name": (file.path[1:] or tree.path.rpartition("/")[2]) + "/" * (file.type == "dir"),
            "Size": file.size if file.type == "file" else None,
            "Changed": file.mtime,
        }
        for file in files
        if file.path or file.type != "dir"
    ]
    for start in range(0, len(rows) or 1, _ROWS_PER_MESSAGE):
        send(listing=rows[start : start + _ROWS_PER_MESSAGE])
