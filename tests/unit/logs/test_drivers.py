import pytest

from sampan.errors import InvalidArgument
from sampan.logs.drivers import (
    DRIVERS,
    Buffering,
    RotationSettings,
    check_defaults,
    check_log_options,
    has_log_file,
    parse_buffering,
    parse_rotation,
)

UNLIMITED = RotationSettings().max_size_bytes
GELF = {"gelf-address": "udp://x:1"}
AWS = {"awslogs-group": "g", "awslogs-region": "r"}
SPLUNK = {"splunk-url": "http://x", "splunk-token": "t"}


@pytest.fixture(autouse=True)
def _no_region(monkeypatch):
    monkeypatch.delenv("AWS_REGION", raising=False)


@pytest.mark.parametrize(
    ("driver", "options", "text"),
    [
        ("json-file", {"nosuch": "1"}, "unknown log opt 'nosuch' for json-file log driver"),
        ("syslog", {"max-size": "1m"}, "unknown log opt 'max-size' for syslog log driver"),
        ("gcplogs", {}, "no log driver named 'gcplogs' is registered"),
        ("json-file", {"max-size": "x"}, "invalid size: 'x'"),
        ("json-file", {"max-size": "0"}, "max-size must be a positive number"),
        ("json-file", {"max-file": "0"}, "max-file cannot be less than 1"),
        ("json-file", {"compress": "true", "max-size": "1m"}, "compress cannot be true"),
        ("json-file", {"compress": "true", "max-size": "-1"}, "compress cannot be true"),
        ("json-file", {"mode": "x"}, "logging mode not supported"),
        ("json-file", {"max-buffer-size": "1m"}, "only supported with 'mode=non-blocking'"),
        ("json-file", {"env-regex": "("}, "invalid regular expression"),
        ("json-file", {"tag": "{{.NoSuch}}"}, "template: log-tag:1"),
        ("syslog", {"syslog-address": "nosuch://x"}, "unsupported syslog address"),
        ("syslog", {"syslog-address": "udp://:99"}, "no host"),
        ("syslog", {"syslog-address": "tcp://x:port"}, "invalid syslog-address"),
        ("syslog", {"syslog-facility": "nosuch"}, "invalid syslog facility"),
        ("syslog", {"syslog-format": "nosuch"}, "Invalid syslog format"),
        ("syslog", {"cache-disabled": "q"}, "invalid value for option cache-disabled: q"),
        ("syslog", {"cache-nosuch": "q"}, "unknown log opt 'cache-nosuch' for syslog log driver"),
        ("syslog", {"cache-max-size": "q"}, "invalid size: 'q'"),
        ("gelf", {}, "gelf-address is a required parameter"),
        ("gelf", {"gelf-address": "http://x"}, "gelf: endpoint needs to be TCP or UDP"),
        ("gelf", {"gelf-address": "udp://[x:1"}, "invalid gelf-address"),
        ("gelf", {"gelf-address": "udp://x"}, "please provide gelf-address as proto://host:port"),
        (
            "gelf",
            {**GELF, "gelf-compression-type": "x"},
            'unknown value "x" for log opt "gelf-compression-type" for gelf log driver',
        ),
        ("gelf", {**GELF, "gelf-compression-level": "10"}, 'unknown value "10" for log opt'),
        ("gelf", {**GELF, "gelf-tcp-max-reconnect": "1"}, "is only valid for TCP"),
        ("fluentd", {"fluentd-address": "udp://x"}, "(udp://x): unsupported scheme: 'udp'"),
        ("fluentd", {"fluentd-address": "x/y"}, "should not contain a path element"),
        ("fluentd", {"fluentd-address": "unix:///"}, "path is empty"),
        ("fluentd", {"fluentd-address": "x:y"}, "invalid fluentd-address (x:y)"),
        ("fluentd", {"fluentd-async": "q"}, 'strconv.ParseBool: parsing "q": invalid syntax'),
        ("fluentd", {"fluentd-retry-wait": "1"}, "invalid duration"),
        ("fluentd", {"fluentd-max-retries": "-1"}, 'strconv.ParseUint: parsing "-1"'),
        ("fluentd", {"fluentd-buffer-limit": "x"}, "invalid size"),
        (
            "fluentd",
            {"fluentd-async-reconnect-interval": "1m"},
            'value ("1m0s") must be between 100ms and 10s',
        ),
        ("fluentd", {"fluentd-write-timeout": "-1s"}, "must be a duration that is non-negative"),
        ("awslogs", {}, "must specify a value for log opt 'awslogs-group'"),
        (
            "awslogs",
            {**AWS, "awslogs-create-group": "q"},
            "must specify valid value for log opt 'awslogs-create-group': strconv.ParseBool",
        ),
        ("awslogs", {**AWS, "awslogs-max-buffered-events": "0"}, "must specify a positive integer"),
        (
            "awslogs",
            {**AWS, "awslogs-datetime-format": "%Y", "awslogs-multiline-pattern": "x"},
            "'awslogs-datetime-format' and 'awslogs-multiline-pattern' at the same time",
        ),
        ("awslogs", {**AWS, "awslogs-format": "x"}, "unsupported log format 'x'"),
        ("awslogs", {**AWS, "awslogs-credentials-endpoint": "/x"}, "isn't supported"),
        ("awslogs", {**AWS, "awslogs-region": ""}, "cannot determine region for awslogs driver"),
        ("awslogs", {**AWS, "awslogs-endpoint": "x"}, "invalid awslogs-endpoint 'x'"),
        ("awslogs", {**AWS, "labels": "x"}, "unknown log opt 'labels' for awslogs log driver"),
        ("splunk", {}, "failed to initialize logging driver: splunk: splunk-url is expected"),
        ("splunk", {"splunk-url": "x"}, "expected format scheme://dns_name_or_ip:port"),
        ("splunk", {"splunk-url": "http://x"}, "splunk-token is expected"),
        ("splunk", {**SPLUNK, "splunk-format": "x"}, "unknown format specified x"),
        ("splunk", {**SPLUNK, "splunk-gzip-level": "10"}, "not supported level '10'"),
        ("splunk", {**SPLUNK, "splunk-capath": "/nosuch"}, "open /nosuch: no such file"),
    ],
)
def test_impossible_options_are_refused(driver, options, text):
    with pytest.raises(InvalidArgument) as failure:
        check_log_options(driver, options)
    assert text in failure.value.message


def test_the_daemons_own_options_may_be_completed_by_containers():
    check_defaults("splunk", {"splunk-url": "http://x"})
    check_defaults("gelf", {})
    with pytest.raises(InvalidArgument, match="gelf-address is a required"):
        check_defaults("gelf", {"tag": "x"})


@pytest.mark.parametrize(
    ("driver", "options", "size", "files", "compress"),
    [
        ("json-file", {}, 10_000_000, 3, True),
        ("json-file", {"tag": "x"}, 10_000_000, 3, True),
        ("json-file", {"compress": "true"}, 10_000_000, 3, True),
        ("json-file", {"compress": "false"}, 10_000_000, 3, False),
        ("json-file", {"max-size": "-1"}, UNLIMITED, 1, False),
        ("json-file", {"max-size": "-1", "max-file": "3"}, UNLIMITED, 3, False),
        ("json-file", {"max-size": "1m"}, 1_000_000, 1, False),
        ("json-file", {"max-file": "1"}, 10_000_000, 1, False),
        ("json-file", {"max-size": "10k", "max-file": "3"}, 10_000, 3, True),
        ("local", {}, 20 << 20, 5, True),
        ("local", {"max-size": "1MB"}, 1_000_000, 5, True),
        ("syslog", {"cache-max-size": "1m", "cache-max-file": "2"}, 1_000_000, 2, True),
    ],
)
def test_rotation(driver, options, size, files, compress):
    check_log_options(driver, options)
    expected = RotationSettings(max_size_bytes=size, max_files=files, compress=compress)
    assert parse_rotation(driver, options) == expected


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, Buffering(100 << 20, is_non_blocking=False)),
        ({"mode": "blocking"}, Buffering(100 << 20, is_non_blocking=False)),
        ({"mode": "non-blocking"}, Buffering(100 << 20, is_non_blocking=True)),
        (
            {"mode": "non-blocking", "max-buffer-size": "64k"},
            Buffering(1 << 16, is_non_blocking=True),
        ),
    ],
)
def test_buffering(options, expected):
    assert parse_buffering(options) == expected


def test_all_but_the_journal_are_read_back_from_a_file_unless_the_cache_is_off():
    assert {name for name in DRIVERS if not has_log_file(name)} == {"none", "journald"}
    assert not has_log_file("syslog", {"cache-disabled": "true"})
    assert has_log_file("json-file", {"cache-disabled": "true"})
