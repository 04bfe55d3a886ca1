"""The working directory as the user reached it, through symbolic links.

The symlink `current -> releases/2` is not resolved, as in shells and Docker's clients, so that a
project that is named after the directory or identified by its path is the same in every release.
"""

import os


def find_current_directory() -> str:
    """Return $PWD if it refers to the working directory, else the resolved path."""
    pwd = os.environ.get("PWD", "")
    if pwd.startswith("/"):
        try:
            if os.path.samefile(pwd, "."):  # noqa: PTH121 - the client does without pathlib
                return pwd
        except OSError:
            pass  # $PWD no longer exists
    return os.getcwd()  # noqa: PTH109 - pathlib is slow to load


def make_absolute(path: str) -> str:
    """Return an absolute path; `..` is resolved without following symlinks, as in Go."""
    return os.path.normpath(os.path.join(find_current_directory(), path))  # noqa: PTH118 - as above
