"""Git repositories and files that the engine fetches from a server on loopback."""

import http.server
import subprocess
import threading
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from support.programs import program

IDENTITY = {
    f"GIT_{who}_{what}": "t@localhost"
    for who in ("AUTHOR", "COMMITTER")
    for what in ("NAME", "EMAIL")
} | {"GIT_COMMITTER_DATE": "2020-01-01T00:00:00Z"}
SCRIPT = r"""
begin() { git init -q -b main $1; cd $1; }
publish() { git clone -q --bare . ../$1.git; git -C ../$1.git update-server-info; cd ..; }
printf 'FROM busybox\nRUN echo from the URL > /f\n' > a-Dockerfile

begin lib
echo lib > lib.txt; git add .; git commit -qm m
publish lib

begin app
git submodule --quiet add $URL/lib.git vendor
printf 'FROM busybox\nCOPY . /o/\n' > Dockerfile
mkdir sub; echo s > sub/s.txt; echo main > a.txt; git add .; git commit -qm m
git tag v1; git rev-parse HEAD > ../first; git checkout -qb feature
printf 'FROM busybox\nCOPY s.txt /o/s\n' > sub/Dockerfile
echo feature > a.txt; git add .; git commit -qm m
git branch v1; git checkout -q main
publish app

begin evil
printf '[submodule "x"]\n\tpath = x\n\turl = file://%s\n' $HOME/lib.git > .gitmodules
git update-index --add --cacheinfo 160000,$(git -C ../lib rev-parse HEAD),x
ln -s /etc way; git add way .gitmodules; git commit -qm m
publish evil
"""


def run_git(script, folder, **variables):
    path = f"{Path(program('git')).parent}:/usr/bin:/bin"
    env = {"PATH": path, "HOME": str(folder), **IDENTITY, **variables}
    subprocess.run(["sh", "-ec", script], cwd=folder, env=env, check=True)


def make_repositories(root, url):
    """app.git has a submodule, a second branch, and `v1` as a tag and as a branch; the file
    `first` names its first commit. The submodule of evil.git is a folder of this machine."""
    run_git(SCRIPT, root, URL=url)


class _Files(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        """Quiet."""


@contextmanager
def serving(root):
    """Serve the files below `root` on loopback, and give the address."""
    handler = partial(_Files, directory=str(root))
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
