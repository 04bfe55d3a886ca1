"""The name by which this program was called.

With `ln -s sampan docker` scripts read what they know from Docker: `docker --version`, usage lines,
"Cannot connect to the Docker daemon".
"""

import sys

PROGRAM = "docker" if sys.argv[:1] and sys.argv[0].rpartition("/")[2] == "docker" else "sampan"
TITLE = PROGRAM.capitalize()
