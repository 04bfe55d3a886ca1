import pytest

from sampan.engine.readiness.excerpts import is_probe_line


@pytest.mark.parametrize(
    ("line", "is_probe"),
    [
        ('wiki:80 10.0.0.2 - - [30/Dec/2026] "GET / HTTP/1.1" 500 9 "-" "sampan-check"', True),
        ('10.0.0.2 - - [30/Dec/2026] "GET /login HTTP/1.1" 500 -', True),
        ('10.0.0.21 - - [30/Dec/2026] "GET / HTTP/1.1" 500 -', False),
        ("[client 10.0.0.2:4711] PHP Fatal error in GET /", False),
    ],
)
def test_only_the_access_log_of_probes_is_left_out(line, is_probe):
    assert is_probe_line(line, "10.0.0.2") == is_probe
