import pytest

from sampan.logs.archive import MAX_LOGS_PER_SERVICE, RETENTION_NS, ArchivedLog, LogArchive


@pytest.fixture
def archive(tmp_path):
    return LogArchive(tmp_path / "logs")


@pytest.fixture
def add(archive, tmp_path):
    def add_log(number, service="web", max_bytes=30):
        """Archive two files of 10 bytes, and remove the originals."""
        files = [tmp_path / "x-json.log", tmp_path / "x-json.log.1.gz"]
        for file in files:
            file.write_text("0123456789")
        times = {"created_ns": number, "removed_ns": number}
        log = ArchivedLog(id=str(number), name="x", service=service, max_bytes=max_bytes, **times)
        assert archive.add(log, files[0])
        assert archive.measure()[log.id] == 0  # the container's directory has the same files
        for file in files:
            file.unlink()

    return add_log


def test_oldest_files_of_a_service_are_deleted_first(archive, add):
    for number, service in enumerate(["db", "web", "web", "web"]):
        add(number, service)
    archive.trim(10, 1000)
    assert archive.measure() == {"0": 20, "2": 10, "3": 20}
    assert archive.locate("2").exists()
    archive.trim(10, 20)
    assert archive.measure() == {"3": 20}


def test_age_and_count_are_limited(archive, add):
    for number in range(MAX_LOGS_PER_SERVICE + 1):
        add(number, max_bytes=10**6)
    archive.trim(0, 10**6)
    assert archive.list_logs()[0].id == "1"
    archive.trim(RETENTION_NS + 5, 10**6)
    assert archive.list_logs()[0].id == "6"


def test_interrupted_archive_is_deleted_at_startup(add, tmp_path):
    for number in (1, 1, 2, 3):
        add(number)
    (tmp_path / "logs/2/log.json").unlink()
    (tmp_path / "logs/3/log.json").write_text("{")
    reopened = LogArchive(tmp_path / "logs")
    reopened.load()
    assert reopened.measure() == {"1": 20}
    assert [path.name for path in (tmp_path / "logs").iterdir()] == ["1"]
