"""CloudWatch Logs as moto serves it; AWS's own library reads what came."""

import json
import sys
from functools import partial

import pytest

from sampan.logs import awssign
from unit.hub.servers import WebServer
from unit.logs.receivers import FACTS, HttpReceiver


@pytest.fixture(scope="module")
def endpoint():
    from moto.server import ThreadedMotoServer

    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    host, port = server.get_host_and_port()
    yield f"http://{host}:{port}"
    server.stop()


@pytest.fixture(autouse=True)
def _keys(monkeypatch, tmp_path):
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "key")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    monkeypatch.setenv("AWS_CONFIG_FILE", str(tmp_path / "none"))
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")


@pytest.fixture
def client(endpoint):
    import boto3

    logs_client = boto3.client("logs", endpoint_url=endpoint, region_name="us-east-1")
    yield logs_client
    logs_client.close()


@pytest.fixture
def aws(start):
    begin = partial(start, "awslogs", {"every_s": 0.01}, awslogs_region="us-east-1")
    return lambda url, group, **more: begin(awslogs_endpoint=url, awslogs_group=group, **more)


def texts(client, group, stream=FACTS.id):
    response = client.get_log_events(logGroupName=group, logStreamName=stream, startFromHead=True)
    return [event["message"] for event in response["events"]]


def test_group_and_stream_are_made_and_lines_arrive(aws, client, endpoint):
    running = aws(endpoint, "made", awslogs_create_group="true")
    running.write(b"one\n\n")
    running.finish(b'"tw\xc3\xb6"\n' + b"x" * 100_000)
    assert not running.reports
    assert texts(client, "made") == ["one", '"twö"', "x" * 100_000]


def test_an_existing_stream_is_reused_and_a_deleted_stream_is_recreated(aws, client, endpoint):
    client.create_log_group(logGroupName="mine")
    client.create_log_stream(logGroupName="mine", logStreamName="s-box")
    running = aws(endpoint, "mine", tag="s-{{.Name}}")
    running.write(b"one\n")
    running.until(lambda: texts(client, "mine", "s-box") == ["one"])
    client.delete_log_stream(logGroupName="mine", logStreamName="s-box")
    running.finish(b"two\n")
    assert texts(client, "mine", "s-box") == ["two"]


def test_a_missing_group_is_reported(aws, endpoint):
    running = aws(endpoint, "nosuch")
    running.write(b"one\n")
    running.until(lambda: running.reports)
    assert "The specified log group does not exist" in str(running.reports[0])


@pytest.mark.parametrize(
    "options",
    [
        {"awslogs_datetime_format": r"\[%b %d, %Y %H:%M:%S\]"},
        {"awslogs_multiline_pattern": r"^\[\w{3} "},
    ],
)
def test_lines_up_to_the_next_date_are_one_event(aws, client, endpoint, options):
    group = "-".join(options)
    client.create_log_group(logGroupName=group)
    running = aws(endpoint, group, **options)
    first = "[May 01, 2017 19:00:01] Error\n  at a\n  at b\n"
    second = "[May 01, 2017 19:00:04] Fine\n"
    running.finish((first + second).encode())
    assert texts(client, group) == [first, second]


@pytest.mark.parametrize(("most", "batches"), [("20000", [10_000, 1]), ("6000", [6000, 4001])])
def test_batches_respect_the_service_limits(aws, most, batches):
    with HttpReceiver() as receiver:
        url = f"http://127.0.0.1:{receiver.port}"
        aws(url, "g", awslogs_max_buffered_events=most).finish(b"x\n" * 10_001)
    assert [len(json.loads(body)["logEvents"]) for _, _, body in receiver.requests[1:]] == batches


def test_requests_stay_below_a_mebibyte(aws):
    with HttpReceiver() as receiver:
        aws(f"http://127.0.0.1:{receiver.port}", "g").finish((b"\xff" * 80_000 + b"\n") * 6)
    assert [len(json.loads(body)["logEvents"]) for _, _, body in receiver.requests[1:]] == [4, 2]


def test_requests_are_signed_as_aws_does(aws):
    """With botocore's signature of the same request."""
    from botocore.auth import SigV4Auth
    from botocore.awsrequest import AWSRequest
    from botocore.credentials import Credentials

    with HttpReceiver() as receiver:
        running = aws(f"http://127.0.0.1:{receiver.port}", "group")
        running.finish(b"one\n")
    for _, headers, body in receiver.requests:
        signed = {k: v for k, v in headers.items() if k.lower().startswith(("x-", "content-type"))}
        url = f"http://{headers['Host']}/"
        request = AWSRequest("POST", url, headers=signed, data=body)
        request.context["timestamp"] = headers["X-Amz-Date"]
        auth = SigV4Auth(Credentials("key", "secret"), "logs", "us-east-1")
        text = auth.string_to_sign(request, auth.canonical_request(request))
        assert headers["Authorization"].endswith(f"Signature={auth.signature(text, request)}")
    assert len(receiver.requests) == 2


def test_keys_are_also_found_in_the_file_of_aws_tools(tmp_path, monkeypatch):
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    (tmp_path / ".aws").mkdir()
    (tmp_path / ".aws/credentials").write_text(
        "[default]\naws_access_key_id = a\n# x\naws_secret_access_key=b\n"
        "[work]\r\nodd line\naws_access_key_id=c\n  AWS_secret_access_key=d\naws_session_token=e=\n"
    )
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.delenv("AWS_PROFILE", raising=False)
    assert awssign.read_static_credentials() == ("a", "b", "")
    monkeypatch.setenv("AWS_PROFILE", "work")
    assert awssign.read_static_credentials() == ("c", "d", "e=")
    monkeypatch.setenv("HOME", "/nosuch")
    assert awssign.read_static_credentials() == ("", "", "")


class InstanceRoles(WebServer):
    """Stands in for the metadata service of an EC2 instance."""

    def answer(self, request):
        keys = {"AccessKeyId": "of-role", "SecretAccessKey": "s", "Token": "session"}
        keys["Expiration"] = "2999-01-01T00:00:00Z"
        request.reply(200, json.dumps(keys).encode() if request.path.endswith("/logs") else b"logs")


def test_the_role_of_the_instance_is_used_where_botocore_is_installed(aws, tmp_path, monkeypatch):
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "none"))
    with InstanceRoles() as roles, HttpReceiver() as receiver:
        monkeypatch.setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", f"http://{roles.address}/")
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "false")
        aws(f"http://127.0.0.1:{receiver.port}", "group").finish(b"one\n")
    headers = receiver.requests[-1][1]
    assert "Credential=of-role/" in headers["Authorization"]
    assert headers["X-Amz-Security-Token"] == "session"
    monkeypatch.setitem(sys.modules, "botocore.session", None)
    assert awssign.AwsCredentialsProvider().find() == ("", "", "")
