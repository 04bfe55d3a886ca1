import pytest

from sampan.builder.files.owner import resolve_owner
from sampan.errors import InvalidArgument


@pytest.fixture
def root(tmp_path):
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc/passwd").write_text("broken\nweb:x:33:34:web:/srv:/bin/false\n")
    (tmp_path / "etc/group").write_text("staff:x:50\n")
    return tmp_path


@pytest.mark.parametrize(
    ("text", "ids"),
    [
        ("web", (33, 34)),
        ("web:staff", (33, 50)),
        (":staff", (0, 50)),
        ("7", (7, 7)),
        ("7:8", (7, 8)),
    ],
)
def test_owners_are_names_or_numbers(root, text, ids):
    assert resolve_owner(root, text) == ids


@pytest.mark.parametrize("text", ["nosuch", "web:nosuch", "web:", "1:2:3", "9" * 5000])
def test_unknown_owners_are_refused(root, text):
    with pytest.raises(InvalidArgument):
        resolve_owner(root, text)
