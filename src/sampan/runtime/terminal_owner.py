"""An exec's terminal belongs to the exec's user, whatever crun 1.8.1 does.

That version (Debian 12's) gives it to the user of the container's own process, which it reads from
its copy of the configuration. Such an exec gets a state folder of its own, with another user in it:

    <task's state folder>/owner-<uid>/<container>/config.json    with the uid changed
    <task's state folder>/owner-<uid>/<container>/...            links to all else that crun keeps

All else, since crun does without what it doesn't find: an exec has no seccomp filter then.
"""

import json
import os
from pathlib import Path


def make_root(state_dir: Path, crun_state: Path, uid: int) -> Path:
    """Return crun's `--root` for an exec as `uid`, creating that folder the first time. Blocks."""
    root = state_dir / f"owner-{uid}"
    folder = root / crun_state.name
    if folder.exists():
        return root
    config = json.loads((crun_state / "config.json").read_bytes())
    config["process"]["user"]["uid"] = uid
    making = state_dir / f".owner-{uid}-{os.urandom(4).hex()}"
    (making / crun_state.name).mkdir(parents=True, mode=0o700)
    (making / crun_state.name / "config.json").write_text(json.dumps(config))
    for file in crun_state.iterdir():
        if file.name != "config.json":
            (making / crun_state.name / file.name).symlink_to(file)
    try:
        making.rename(root)
    except OSError:  # another exec was quicker; what is left goes with the state folder
        if not folder.exists():
            raise
    return root
