import pytest

from sampan.errors import InvalidArgument
from sampan.wire.codec import decode, encode
from sampan.wire.containers import ContainerConfig, CreateRequest, HealthConfig


def test_null_means_the_zero_value_at_every_depth():
    body = b'{"User":null,"Labels":null,"HostConfig":{"RestartPolicy":null,"Memory":null}}'
    request = decode(body, CreateRequest)
    assert request.User == ""
    assert request.Labels is None
    assert request.HostConfig.Memory == 0
    assert request.HostConfig.RestartPolicy.Name == ""


def test_a_stop_timeout_of_zero_is_kept_apart_from_none():
    assert b'"StopTimeout":0' in encode(CreateRequest(StopTimeout=0))
    assert b"StopTimeout" not in encode(ContainerConfig())


def test_map_keys_with_null_values_are_retained():
    body = b'{"ExposedPorts":{"80/tcp":null},"HostConfig":{"PortBindings":{"80/tcp":null}}}'
    request = decode(body, CreateRequest)
    assert request.ExposedPorts == {"80/tcp": {}}
    assert request.HostConfig.PortBindings == {"80/tcp": []}


def test_a_lone_string_stands_for_a_list_and_unknown_fields_pass():
    assert decode(b'{"Cmd":"ls","Brand":"new"}', CreateRequest).Cmd == ["ls"]


def test_the_case_of_a_fields_name_matters_only_between_two_spellings():
    assert decode(b'{"image":"x","hostconfig":{"memory":5}}', CreateRequest).HostConfig.Memory == 5
    assert decode(b'{"image":"x","Image":"y"}', CreateRequest).Image == "y"
    assert decode(b'{"Labels":{"a":"1","A":"2"}}', CreateRequest).Labels == {"a": "1", "A": "2"}


@pytest.mark.parametrize("body", [b"{", b'{"Memory":"x"', b'{"x":' + b"[" * 100_000], ids=len)
def test_malformed_and_too_deeply_nested_bodies_are_invalid_arguments(body):
    with pytest.raises(InvalidArgument):
        decode(body, CreateRequest)


@pytest.mark.parametrize(
    ("body", "kind", "field", "wanted"),
    [
        ('{"Image":5}', "number", "Image", "string"),
        ('{"HostConfig":{"Memory":"x"}}', "string", "HostConfig.Memory", "int64"),
        ('{"Env":[1]}', "number", "Env", "string"),
        ('{"Env":{}}', "object", "Env", "[]string"),
        ('{"Labels":[]}', "array", "Labels", "map[string]string"),
        ("[]", "array", "", "CreateRequest"),
    ],
)
def test_fields_of_a_wrong_type_are_reported_as_in_go(body, kind, field, wanted):
    with pytest.raises(InvalidArgument) as caught:
        decode(body.encode(), CreateRequest)
    place = f"struct field CreateRequest.{field}" if field else "value"
    said = f"invalid JSON: json: cannot unmarshal {kind} into Go {place} of type {wanted}"
    assert caught.value.message == said


def test_empty_optional_fields_are_left_out():
    text = encode(ContainerConfig(Image="x", Healthcheck=HealthConfig(Test=["NONE"]))).decode()
    assert '"Healthcheck":{"Test":["NONE"]}' in text
    assert "StopSignal" not in text
    assert '"Cmd":null' in text
    assert text.endswith("\n")


def test_trailing_data_is_reported_with_the_docker_message():
    with pytest.raises(InvalidArgument, match=r"^unexpected content after JSON$"):
        decode(b"{} more", dict)
