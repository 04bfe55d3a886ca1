"""Run `sampan.backup_worker.job` under its former name.

Between an upgrade and the daemon's restart, a daemon of an older release starts its backup jobs
with `python -m sampan.backup.job`.
"""

import sys

from sampan.backup_worker.job import main

if __name__ == "__main__":
    main(*sys.argv[1:])
