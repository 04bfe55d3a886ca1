import json

import pytest

from sampan.daemon.configuration.loader import load_config


@pytest.fixture
def configured(tmp_path):
    """`configured({"debug": True}, "--flag")` loads a daemon.json and flags."""

    def run(content, *flags):
        if not isinstance(content, str | bytes):
            content = json.dumps(content)
        path = tmp_path / "daemon.json"
        path.write_bytes(content.encode() if isinstance(content, str) else content)
        return load_config(["--config-file", str(path), *flags])

    return run
