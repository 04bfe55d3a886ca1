"""What the engine remembers of pushed layers ends with them."""

import sqlite3
from contextlib import closing

from support.tarballs import make_tar


def test_the_rows_of_pushed_layers_are_deleted_with_their_last_image(own_engine, registry):
    def count_rows():
        with closing(sqlite3.connect(own_engine.home / "data/sampan.db")) as database:
            return database.execute(
                "SELECT count(*) FROM documents WHERE kind = 'pushed'"
            ).fetchone()[0]

    for name in ("kept", "removed"):
        own_engine.docker("import", "-", f"{registry.host}/{name}", stdin=make_tar({name: b"x"}))
        own_engine.docker("push", f"{registry.host}/{name}")
    assert count_rows() == 2
    own_engine.docker("rmi", f"{registry.host}/removed")
    own_engine.docker("image", "prune", "-f")  # collects all garbage, as happens each hour
    assert count_rows() == 1
