"""POST /build's query."""

import pytest

from sampan.engine.builds.request import parse_build_query
from sampan.errors import InvalidArgument


def test_reads_what_the_client_sends():
    request = parse_build_query(
        {
            "t": ["x:1", "y", "y:latest"],
            "buildargs": ['{"A": "1", "B": null}'],
            "labels": ['{"l": "v"}'],
            "nocache": ["1"],
            "q": ["true"],
            "networkmode": ["none"],
            "extrahosts": ["a:1.2.3.4", "b:1.2.3.5"],
            "shmsize": ["4194304"],
            "ulimits": ['[{"Name": "nofile", "Soft": 1, "Hard": 2}]'],
            "cachefrom": ["[]"],
            "rm": ["1"],
        },
        {},
    )
    assert [reference.familiar for reference in request.tags] == ["x:1", "y:latest"]
    assert request.build_args == {"A": "1", "B": None}
    assert not request.use_cache
    assert request.quiet
    assert request.host.ExtraHosts == ["a:1.2.3.4", "b:1.2.3.5"]
    assert request.host.Ulimits[0].Hard == 2


@pytest.mark.parametrize(
    "query",
    [
        {"t": ["Bad"]},
        {"buildargs": ["x"]},
        {"labels": ["[]"]},
        {"platform": ["foo"]},
        {"platform": ["linux/amd64,test"]},
        {"isolation": ["hyperv"]},
    ],
)
def test_refuses(query):
    with pytest.raises(InvalidArgument):
        parse_build_query(query, {})
