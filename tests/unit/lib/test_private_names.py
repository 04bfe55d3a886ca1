"""The code that uses Python's private JSON accelerator also works if that module has changed."""

import subprocess
import sys

import pytest

JSON = """
from sampan.lib import jsontext
assert "json" in sys.modules
value = {"b": [1, None, 1.5], "a": "é<\\n"}
assert jsontext.encode(value, sort_keys=True) == '{"a":"é<\\\\n","b":[1,null,1.5]}'
assert jsontext.encode("é", only_ascii=True).isascii() and jsontext.quote("é") == '"é"'
assert list(jsontext.decode_stream([jsontext.encode(value).encode(), b" 2"])) == [value, 2]
try:
    jsontext.decode("{")
except jsontext.NotJson:
    print("fine")
"""


def run_python(code):
    return subprocess.check_output([sys.executable, "-c", f"import sys\n{code}"], text=True)


@pytest.mark.parametrize(
    "change",
    [
        "sys.modules['_json'] = None",
        "import _json; del _json.make_scanner",
        "import json, _json; _json.make_encoder = lambda: None",
    ],
)
def test_json_works_without_the_c_accelerator(change):
    assert run_python(change + JSON) == "fine\n"


def test_this_python_needs_no_fallback_for_json():
    assert run_python("import sampan.lib.jsontext; print('json' in sys.modules)") == "False\n"
