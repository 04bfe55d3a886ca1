"""The address to which clients are sent for tokens."""

from unit.hub.whole import WholeHub


def test_the_build_engine_is_sent_to_the_address_that_it_reaches(tmp_path):
    settings = {"public_url": "https://hub.example", "builder_registry": "inside:5000"}
    with WholeHub(tmp_path, **settings) as hub:

        def realm(host):
            answer = hub.call("GET", "/v2/", Host=host)
            return answer.headers["WWW-Authenticate"].partition('realm="')[2].partition('"')[0]

        assert realm("hub.example") == realm("else:80") == "https://hub.example/token"
        assert realm("inside:5000") == "http://inside:5000/token"
