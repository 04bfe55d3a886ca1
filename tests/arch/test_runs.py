"""What scripts/test is made of: the tests of a change, sharing between processes, counting."""

import subprocess
import sys
from pathlib import Path

import pytest

from runner.changed import find_tests
from runner.common_run import take_files
from runner.reports import summarise

TESTS = Path(__file__).parents[1]


def run_process(folder, *flags):
    (folder / "taken").mkdir()
    words = [sys.executable, "-m", "pytest", "-p", "runner.common_run", "--taken", "taken", *flags]
    plain = {"PYTHONPATH": str(TESTS), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(words, cwd=folder, env=plain, capture_output=True, text=True, check=False)


def test_workers_run_every_test_once_and_group_tests_that_share_a_lab(tmp_path):
    lab = "tests/integration/swarm/one_manager"
    units = ["tests/unit/test_a.py", "tests/unit/test_b.py"]
    labs = [f"{lab}/test_a.py", f"{lab}/test_b.py"]
    stories = ["tests/acceptance/test_a.py", "tests/acceptance/test_b.py"]
    engine = "tests/integration/engine/test_a.py"
    images = []
    files = [*units, *labs, *stories, engine]
    first_run = take_files(files, tmp_path, lambda: images)
    filler = take_files(files, tmp_path, lambda: images, is_filler=True)
    assert next(filler) == units[:1]
    assert next(first_run) == labs, "the longest come first"
    assert next(first_run) == [engine], "nobody waits for the images"
    images.append("made")
    assert next(first_run) == stories[:1]
    assert [*filler] == [units[1:], stories[1:]]
    assert [*first_run] == []


@pytest.mark.parametrize(
    ("text", "status"),
    [
        ("def test_it(): pass", 0),
        ("def test_it(): assert 0", 1),
        ("import no_such_module", 1),
        ("import warnings; warnings.warn('old')", 1),
    ],
)
def test_a_worker_fails_if_one_of_its_files_fails(tmp_path, text, status):
    (tmp_path / "test_it.py").write_text(text)
    done = run_process(tmp_path)
    assert done.returncode == status, done.stdout


def test_a_change_selects_the_tests_of_its_module_and_its_importers(tmp_path):
    files = {
        "src/sampan/store/blobs.py": "",
        "src/sampan/engine/pull.py": "from sampan.store import blobs",
        "src/sampan/engine/push.py": "from sampan.engine.pull import Pull",
        "src/sampan/hub/web/page.py": "",
        "tests/unit/store/test_blobs.py": "",
        "tests/unit/engine/test_pull.py": "",
        "tests/unit/engine/test_push.py": "",
        "tests/unit/engine/test_odd.py": "from sampan.store.blobs import (\n    Blob,\n)",
        "tests/unit/hub/web/views/test_view.py": "from unit.hub.running import Hub",
        "tests/unit/hub/running.py": "",
        "tests/integration/store/test_blobs.py": "",
        "tests/integration/engine/test_pulls.py": "from sampan.store.blobs import Blob",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "tests/arch").mkdir()

    def find(name: str) -> list[str]:
        return [str(path.relative_to("tests")) for path in find_tests([Path(name)], tmp_path)]

    assert find("src/sampan/store/blobs.py") == [
        "integration/store/test_blobs.py",
        "unit/engine/test_odd.py",
        "unit/engine/test_pull.py",
        "unit/store/test_blobs.py",
    ]
    view = ["unit/hub/web/views/test_view.py"]
    assert find("src/sampan/hub/web/page.py") == view, "the nearest, where it has none"
    assert find("tests/unit/hub/running.py") == view
    assert find("tests/integration/engine/test_pulls.py") == ["integration/engine/test_pulls.py"]
    assert find("tests/unit/store/test_gone.py") == []
    assert find("docs/install.md") == ["arch"]


def test_tests_are_counted_over_all_reports(tmp_path):
    def write(name: str, **states: str) -> None:
        cases = (
            f'<testcase classname="tests.unit.{name[0]}" name="{test}" time="1">{child}</testcase>'
            for test, child in states.items()
        )
        (tmp_path / name).write_text(f"<testsuites>{''.join(cases)}</testsuites>")

    write("1.xml", good="", broken="<failure/>")
    write("2.xml", good="", impossible="<skipped/>")
    *_, failed, count = summarise(tmp_path, 7)
    assert failed == "FAILED unit.1::broken"
    assert count == "=== 1 failed, 2 passed, 1 skipped in 7s ==="


def test_deselected_tests_are_counted_in_the_last_line(tmp_path):
    (tmp_path / "test_it.py").write_text(
        "import pytest\ndef test_quick(): pass\n@pytest.mark.slow\ndef test_slow(): pass"
    )
    run_process(tmp_path, "-o", "markers=slow", "-m", "not slow", "--junitxml", "1.xml")
    *_, count = summarise(tmp_path, 7)
    assert count == "=== 1 passed, 0 skipped, 1 deselected in 7s ==="
