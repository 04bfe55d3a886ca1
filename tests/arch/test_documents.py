"""Documents as tests: links lead somewhere, and what the pages list or describe is there."""

import ast
import re
import subprocess
import tomllib
from pathlib import Path

import pytest

from arch import settings_page
from sampan.daemon.configuration.values import parse_json_value

ROOT = Path(__file__).parents[2]
DOCUMENTS = [
    *sorted(ROOT.glob("*.md")),
    *sorted((ROOT / "docs").rglob("*.md")),
    *sorted((ROOT / "examples").glob("*/README.md")),
]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
PICTURE_BYTES = 150_000

_FENCE = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
_LINK = re.compile(r"\]\(([^)\s]+)\)")
_HEADING = re.compile(r"^#+ +(.+)$", re.MULTILINE)


def _prose(path):
    return _FENCE.sub("", path.read_text())


def _anchors(path):
    headings = (
        re.sub(r"[^\w\- ]", "", heading.lower()) for heading in _HEADING.findall(_prose(path))
    )
    return {heading.strip().replace(" ", "-") for heading in headings}


@pytest.mark.parametrize("path", DOCUMENTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_links_are_not_broken(path):
    for link in _LINK.findall(_prose(path)):
        if re.match(r"[a-z]+:", link):
            continue
        name, _, anchor = link.partition("#")
        target = path.parent / name if name else path
        assert target.exists(), f"{path.name}: {link} leads nowhere"
        assert not anchor or anchor in _anchors(target), f"{path.name}: no heading for {link}"


@pytest.mark.parametrize(
    ("index", "folder"),
    [
        ("docs/index.md", "docs"),
        ("docs/index.md", "docs/guides"),
        ("docs/index.md", "docs/reference"),
        ("docs/internals/index.md", "docs/internals"),
    ],
)
def test_every_page_is_in_an_index(index, folder):
    page = ROOT / index
    linked = {(page.parent / link).resolve() for link in _LINK.findall(_prose(page))}
    assert [path.name for path in (ROOT / folder).glob("*.md") if path not in {page, *linked}] == []


def test_pictures_are_shown_and_small():
    links = [link for path in DOCUMENTS for link in _LINK.findall(_prose(path))]
    shown = {Path(link).name for link in links}
    for picture in (ROOT / "docs" / "images").iterdir():
        assert picture.name in shown, f"{picture.name}: no document shows it"
        assert picture.stat().st_size <= PICTURE_BYTES, f"{picture.name} is too large"


def test_architecture_draws_the_layers_and_names_their_packages():
    contracts = PROJECT["tool"]["importlinter"]["contracts"]
    (layers,) = (contract["layers"] for contract in contracts if contract["name"] == "layers")
    text = (ROOT / "docs" / "internals" / "architecture.md").read_text()
    assert "\n".join(f" {layer}" for layer in layers) in text
    packages = [name for layer in layers for name in layer.split(" | ")]
    assert [name for name in packages if f"**{name}**" not in text] == []
    inner = [path.parent for path in (ROOT / "src" / "sampan").glob("*/*/**/__init__.py")]
    inner = [path.name for path in inner if "commands" not in path.parts[-3:-1]]
    assert [name for name in inner if f"`{name}/`" not in text] == []
    folders = [path.name for path in (ROOT / "tests").iterdir() if [*path.glob("**/test_*.py")]]
    assert [name for name in folders if f"| {name} |" not in text] == []


def test_every_library_has_one_line():
    project = PROJECT["project"]
    extras = project["optional-dependencies"]
    wanted = [*project["dependencies"]]
    wanted += [entry for name, group in extras.items() if name != "dev" for entry in group]
    table = (ROOT / "docs" / "internals" / "dependencies.md").read_text()
    firsts = re.findall(r"^\| ([^|]+) \|", table.split("Programs:")[0], re.MULTILINE)
    for requirement in wanted:
        name = re.split(r"[\[<>=]", requirement)[0].removesuffix("-py")
        if name == project["name"]:  # one extra brings another
            continue
        plain = re.compile(rf"\b{re.escape(name)}\b", re.IGNORECASE)
        lines = [first for first in firsts if plain.search(first)]
        assert len(lines) == 1, f"{requirement}: {lines}"


def test_documented_defences_reference_existing_code_and_tests():
    text = (ROOT / "docs" / "internals" / "threats.md").read_text()
    entries = re.split(r"^- \*\*", text, flags=re.MULTILINE)[1:]
    assert entries
    for entry in entries:
        code, _, tests = entry.partition("  Code:")[2].partition("Tests:")
        for folder, names in ((ROOT / "src" / "sampan", code), (ROOT / "tests", tests)):
            files = re.findall(r"`([^`]+)`", names)
            assert files, f"threats.md names no file: {entry}"
            missing = [name for name in files if not (folder / name).exists()]
            assert not missing, f"threats.md names files that have moved: {missing}"


def test_the_page_of_settings_is_up_to_date_and_its_examples_are_right():
    hint = "run `scripts/settings-page --write`"
    assert settings_page.made() in settings_page.PAGE.read_text(), hint
    for kind, example in settings_page.EXAMPLES.items():
        parse_json_value(kind, example)


def test_the_examples_are_compatible_with_python_3_6():
    sources = [*(ROOT / "examples").rglob("*.py")]
    assert {path.parent.name for path in sources} >= {"cloud-native-app", "microblog"}
    for path in sources:
        ast.parse(path.read_text(), path, feature_version=(3, 6))


def test_nothing_ignored_is_tracked():
    """A checkout would delete the real folder to put the tracked one in its place."""
    if (ROOT / ".git").exists():  # a source archive has no index
        command = ["git", "ls-files", "--cached", "--ignored", "--exclude-standard"]
        assert not subprocess.check_output(command, cwd=ROOT), "use `git rm --cached` on these"
