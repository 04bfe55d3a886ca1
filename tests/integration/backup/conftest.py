import json
import shutil

import pytest

from integration.backup.scenes import make_repository, write_files
from integration.engine.scenes import tidy


@pytest.fixture
def engine(file_engine, tmp_path):
    """The engine with an empty repository, no objects and no other settings."""
    repository, _, key = make_repository(tmp_path)
    settings = {"repository": str(repository), "key": key.read_text(), "schedule": "off"}
    shutil.rmtree(file_engine.home / "data/backup/cache", ignore_errors=True)
    (file_engine.home / "data/backup/places.json").unlink(missing_ok=True)
    write_files(file_engine.home, {"data/backup/settings.json": json.dumps(settings)})
    yield file_engine
    tidy(file_engine)
