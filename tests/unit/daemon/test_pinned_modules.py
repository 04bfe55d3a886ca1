import re
from pathlib import Path

import pytest

import sampan
from sampan.client.errors import EngineError
from sampan.daemon.pinned_modules import OTHER_PROGRAMS, DaemonUpgraded, PinnedModules


def test_a_module_that_is_not_pinned_is_refused_after_an_upgrade(tmp_path):
    (tmp_path / "__init__.py").touch()
    modules = PinnedModules(tmp_path)
    assert modules.find_spec(f"{tmp_path.name}.new", None) is None
    (tmp_path / "__init__.py").unlink()
    assert modules.find_spec("json", None) is None
    with pytest.raises(DaemonUpgraded, match="restart the engine"):
        modules.find_spec(f"{tmp_path.name}.new", None)
    with pytest.raises(DaemonUpgraded):
        modules.pin()


def test_no_pinned_module_imports_a_subpackage_that_is_not_pinned():
    pattern = re.compile(rf"(from|import) sampan\.({'|'.join(OTHER_PROGRAMS)})\b")
    package = Path(sampan.__file__).parent
    for path in package.glob("*/**/*.py"):
        if path.relative_to(package).parts[0] not in OTHER_PROGRAMS:
            assert not pattern.search(path.read_text()), path


@pytest.mark.parametrize("kind", ["ImportError", "ModuleNotFoundError"])
def test_the_client_explains_the_error_of_an_older_engine(kind):
    assert "restart the engine" in EngineError(500, f"{kind}: sampan.recorder.names").message
