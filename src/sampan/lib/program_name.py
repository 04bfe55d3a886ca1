"""The name by which this program was called.

After `ln -s sampan docker`, scripts see the output that they expect from Docker: `docker
--version`, usage lines, "Cannot connect to the Docker daemon".
"""

import sys

PROGRAM = "docker" if sys.argv[:1] and sys.argv[0].rpartition("/")[2] == "docker" else "sampan"
PRODUCT = PROGRAM.capitalize()  # "Docker" or "Sampan"
