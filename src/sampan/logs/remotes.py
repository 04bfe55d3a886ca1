"""The table of remote log drivers: their options, validation and destinations."""

from collections.abc import Callable, Mapping
from typing import Any

from msgspec import Struct

from sampan.logs import awslogs, fluentd, gelf, journald, splunk, syslog, tags
from sampan.logs.destinations import Destination

ATTRIBUTE_OPTIONS = frozenset({"labels", "labels-regex", "env", "env-regex", "tag"})


def _accept_any_options(options: Mapping[str, str]) -> None:
    """Accept any options: the check for a log driver that needs none."""
    return


class RemoteDriver(Struct, frozen=True, kw_only=True):
    """The definition of a remote log driver.

    `check` also validates the daemon's default options, which may be incomplete. `check_complete`
    validates only a container's merged options. Both raise InvalidArgument.
    """

    options: frozenset[str]
    settings: Callable[[Mapping[str, str], tags.LogTagContext], dict[str, Any]]
    destination: type[Destination]
    check: Callable[[Mapping[str, str]], None] = _accept_any_options
    check_complete: Callable[[Mapping[str, str]], None] = _accept_any_options


REMOTE_DRIVERS = {
    "awslogs": RemoteDriver(
        options=awslogs.OPTIONS | {"tag"},
        settings=awslogs.make_settings,
        destination=awslogs.AwsDestination,
        check=awslogs.check_options,
        check_complete=awslogs.check_start_options,
    ),
    "fluentd": RemoteDriver(
        options=fluentd.OPTIONS | ATTRIBUTE_OPTIONS,
        settings=fluentd.make_settings,
        destination=fluentd.FluentdDestination,
        check=fluentd.check_options,
    ),
    "gelf": RemoteDriver(
        options=gelf.OPTIONS | ATTRIBUTE_OPTIONS,
        settings=gelf.make_settings,
        destination=gelf.GelfDestination,
        check=gelf.check_options,
    ),
    "journald": RemoteDriver(
        options=ATTRIBUTE_OPTIONS,
        settings=journald.make_settings,
        destination=journald.JournaldDestination,
    ),
    "splunk": RemoteDriver(
        options=splunk.OPTIONS | ATTRIBUTE_OPTIONS,
        settings=splunk.make_settings,
        destination=splunk.SplunkDestination,
        check_complete=splunk.check_start_options,
    ),
    "syslog": RemoteDriver(
        options=syslog.OPTIONS | ATTRIBUTE_OPTIONS,
        settings=syslog.make_settings,
        destination=syslog.SyslogDestination,
        check=syslog.check_options,
    ),
}
