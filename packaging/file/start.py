# ruff: noqa: INP001 - a script
"""Start the command line under the file's own name, which units and the link `docker` rely on."""

import sys

del sys.argv[0]

from sampan.cli.main import entry  # noqa: E402 - reads sys.argv

sys.exit(entry())
