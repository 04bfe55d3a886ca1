"""Every kind of state that an engine stores: how a backup has it, or why it needn't.

A new file or folder of the data root goes into ENGINE_FILES, a new kind of object into
EngineDefinitions, or either gets a row with its reason here.
"""

from sampan.engine.backups.model import ENGINE_FILES

# By the member of EngineDefinitions that has them.
DEFINED = {
    "document container": "Containers",
    "file containers": "Containers",  # their injected files; logs aren't saved
    "document volume": "Volumes",
    "file volumes": "Volumes",  # restic saves their content
    "document network": "Networks",
    "document jobs": "Jobs",
    "document update-history": "Updates",
    "document update-hook": "Updates",
}
_IMAGES = "the containers' images are saved as archives, or pulled again"
_BUILDS = "the next build makes it again"
_PAST = "tells of the lost machine's past; where alerts go is in alerts.json"
_DAEMON = "belongs to one daemon on one machine"
NOT_SAVED = {
    **dict.fromkeys(("table images", "table image_refs", "table image_digests"), _IMAGES),
    **dict.fromkeys(("table image_members", "table snapshots"), _IMAGES),
    **dict.fromkeys(("file content", "file snapshots"), _IMAGES),
    **dict.fromkeys(("document buildcache", "file cache-mounts", "file contexts"), _BUILDS),
    **dict.fromkeys(("file sampan.lock", "file daemon.log", "file engine-id", "file tmp"), _DAEMON),
    "file logs": _PAST,
    **dict.fromkeys(("file recorder.db", "table records", "table egress", "table samples"), _PAST),
    **dict.fromkeys(("table subjects", "table state", "table marks", "table requests"), _PAST),
    "file sampan.db": "its tables have rows here",
    "table documents": "its kinds have rows here",
    "table spare": "only reserves room on the disk",
    "file image": "only a link for tools that look for Docker's layers",
    "file build-history": "tells of past builds, and steers nothing",
    "file log-queues": "lines on their way to a log server",
    "file swarm": "managers keep snapshots of their store, and a lost node joins anew",
    "file backup": "holds the key to the backups, which the owner keeps elsewhere",
    "file from-docker": "names the files of a Docker on this machine",
    "document verified-blobs": "a cache of hashes that can be computed again",
    "document pushed": "only spares a later push some uploads",
    **dict.fromkeys(("document trash", "document pruned-image"), "was removed on purpose"),
    "document paused-for-copy": "an earlier version's pauses, which end with their machine",
    "document stack-adoptions": "a running adoption, which can't continue on another machine",
    "document project-changes": "a running deploy, which can't continue on another machine",
    "document project-history": "its images and snapshots aren't saved either",
    "document update-unfinished": "its way back is the project's history, which isn't saved",
    "document update-tags": "follows from the restored containers",
}
SAVED = {*DEFINED, *(f"file {name.partition('/')[0]}" for name in ENGINE_FILES)}
