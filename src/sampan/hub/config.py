"""The hub's configuration: one frozen record from the command line.

    sampan hub --root DIR --listen ADDR:PORT [--public-url URL] [--tls-cert F --tls-key F] ...

Everything has a default except the root. Passwords don't belong on a command line: PostgreSQL's
come from its own password file (PGPASSFILE), S3's keys from where AWS's tools look for them.
"""

import argparse
import re
from collections.abc import Iterable
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from msgspec import Struct

from sampan.errors import InvalidArgument, NotFound
from sampan.hub.accounts.quota_settings import DefaultQuotas
from sampan.hub.accounts.signup import CLOSED, OPEN, SIGN_UP_POLICIES
from sampan.hub.db.engine import make_default_url
from sampan.hub.mirror.settings import Upstream, add_credentials, parse_upstreams
from sampan.hub.sso.settings import LOGINS_FILE, LoginSettings, load_login_settings
from sampan.lib.log import LEVELS
from sampan.lib.units import parse_size_bytes

HOUR_S = 3600
DAY_S = 24 * HOUR_S
MIN_LEASE_S = 60
_PATH_PREFIX_PATTERN = re.compile(r"(/[A-Za-z0-9._~-]+)+")
UNITS_S = {"s": 1, "m": 60, "h": HOUR_S, "d": DAY_S}
DESCRIPTION = (
    "Run a registry with accounts\n\n"
    "Commands:\n"
    "  user     Manage accounts\n"
    "  org      Manage organizations\n"
    "  rules    Manage retention and immutable tags\n"
    "  copy     Replicate images to and from other registries\n"
    "  gc       Remove unreferenced manifests and blobs\n"
    "  audit    Print the audit log\n"
    "  logins   Test the SMTP, OIDC and LDAP settings"
)
_HEADINGS = {"options": "Options", "positional arguments": "Arguments"}


class HubHelpFormatter(argparse.RawDescriptionHelpFormatter):
    """Uses the headings of Sampan's other commands."""

    def add_usage(
        self,
        usage: str | None,
        actions: Iterable[argparse.Action],
        groups: Iterable[Any],  # argparse has no public name for their class
        prefix: str | None = None,
    ) -> None:
        super().add_usage(usage, actions, groups, "Usage:  " if prefix is None else prefix)

    def start_section(self, heading: str | None) -> None:
        super().start_section(_HEADINGS.get(heading or "", heading))


class BadHubUsage(InvalidArgument):
    """The command line is wrong (exit status 125)."""


class HubConfig(Struct, frozen=True, kw_only=True):
    root: Path
    listen: str = "127.0.0.1:5000"
    public_url: str = ""  # where browsers and clients reach us; derived from `listen` when empty
    trusted_proxies: tuple[str, ...] = ()  # networks whose X-Forwarded headers are trusted
    tls_cert: str = ""
    tls_key: str = ""
    database_url: str = ""  # SQLite in the root when empty
    storage: str = ""  # s3://BUCKET/PREFIX; files in the root when empty
    s3_endpoint: str = ""
    s3_region: str = ""
    shared: bool = False  # other hubs use the same database and bucket
    s3_redirect: bool = False  # clients fetch blobs from the bucket, by presigned URLs
    accounts: bool = True  # if False, every client has full access
    sign_up: str = OPEN  # sign-up policy: see accounts/signup.py
    logins: str = ""  # mail server, OIDC, LDAP: a TOML file; ROOT/logins.toml, if it exists
    sign_ups_per_hour: int = 10  # per client address; 0: unlimited
    account_quota: int = 0  # storage per account, in bytes; 0: unlimited
    organisation_quota: int = 0  # the same for organisations
    private_repositories_per_account: int | None = None  # also per organisation; None: unlimited
    private_by_default: bool = False  # for pushed repositories; overrides the owner's setting
    public_by_default: bool = False  # see accounts/ownership.py
    gc_interval_s: int = HOUR_S  # 0: no automatic collection
    lease_s: int = DAY_S  # how long a push may rely on unreferenced content
    untagged_age_s: int = 30 * DAY_S  # manifests without a tag; 0: kept for ever
    upload_age_s: int = 7 * DAY_S  # unfinished uploads
    audit_age_s: int = 365 * DAY_S  # entries of the audit log; 0: kept for ever
    webhook_allow: tuple[str, ...] = ()  # networks besides the public ones that webhooks may reach
    git_allow: tuple[str, ...] = ()  # the same for git sources
    git_folders: tuple[str, ...] = ()  # directories allowed in file URLs of git sources
    builder: str = ""  # engine that automated builds run on; none are offered when empty
    builder_tls: str = ""  # directory with ca.pem, cert.pem, key.pem
    builder_registry: str = ""  # HOST:PORT of this hub as the engine reaches it
    builds_at_once: int = 2
    build_limit_s: int = 2 * HOUR_S
    mirrors: tuple[str, ...] = ()  # NAME or NAME=URL of registries that are pulled through
    mirror_credentials: str = ""  # a file as `docker login` writes it
    mirror_quota: int = 20 << 30  # bytes; 0: unlimited
    mirror_age_s: int = 600  # how long a cached tag is served without revalidation
    known_faults: str = ""  # directory or archive of OSV vulnerability reports
    log_level: str = "info"

    @property
    def address(self) -> tuple[str, int]:
        """Return the host and port to listen on."""
        host, _, port = self.listen.rpartition(":")
        return host.strip("[]"), int(port)

    @property
    def url(self) -> str:
        """The public URL without a trailing slash; by default derived from `listen` and TLS."""
        scheme = "https" if self.tls_cert else "http"
        return (self.public_url or f"{scheme}://{self.listen}").rstrip("/")

    @property
    def path(self) -> str:
        """The web UI's path prefix, such as `/hub`, or "" at the host's root."""
        return urlsplit(self.url).path

    @property
    def registry(self) -> str:
        """The hub's HOST:PORT in the names of images that the build engine pushes.

        It is `builder_registry`, or else the host of `url`, with a wildcard address replaced by
        loopback.
        """
        if self.builder_registry:
            return self.builder_registry
        host = self.url.partition("://")[2].partition("/")[0]
        return host.replace("0.0.0.0:", "127.0.0.1:").replace("[::]:", "[::1]:")

    @property
    def registry_names(self) -> frozenset[str]:
        """Every HOST:PORT under which a Dockerfile may name the hub's images.

        These are `registry` and the public URL's host; "localhost" and "127.0.0.1" imply each
        other.
        """
        host, colon, port = self.registry.partition(":")
        local = {"127.0.0.1", "localhost"}
        names = {f"{name}{colon}{port}" for name in (local if host in local else [host])}
        return frozenset({*names, urlsplit(self.public_url).netloc} - {""})

    @property
    def upstreams(self) -> tuple[Upstream, ...]:
        """The registries that are mirrored, with their credentials. Raises InvalidArgument."""
        upstreams = parse_upstreams(self.mirrors)
        file = self.mirror_credentials
        return add_credentials(upstreams, Path(file)) if file else upstreams

    @property
    def login_settings(self) -> LoginSettings:
        """The content of logins.toml, read on each access. Raises InvalidArgument."""
        path = Path(self.logins) if self.logins else self.root / LOGINS_FILE
        return load_login_settings(path, must_exist=bool(self.logins))

    @property
    def default_quotas(self) -> DefaultQuotas:
        """Return the default quotas of accounts and organisations."""
        return DefaultQuotas(
            private_repositories=self.private_repositories_per_account,
            account_bytes=self.account_quota or None,
            organisation_bytes=self.organisation_quota or None,
        )

    def has_database(self) -> bool:
        """Return whether the hub exists already; assumed for a database outside the root."""
        return bool(self.database_url) or Path(self.database.removeprefix("sqlite:///")).exists()

    @property
    def database(self) -> str:
        """Return the database's URL, by default that of an SQLite file in the root."""
        return self.database_url or make_default_url(self.root)


def parse_duration_s(text: str) -> int:
    """Parse a duration like `90`, `90s`, `15m`, `24h` or `7d` into seconds.

    Raises ArgumentTypeError.
    """
    number, unit = (text[:-1], text[-1]) if text[-1:] in UNITS_S else (text, "s")
    if not (number.isascii() and number.isdecimal()):
        raise argparse.ArgumentTypeError(f"{text!r} is not a duration: use 90s, 15m, 24h or 7d")
    return int(number) * UNITS_S[unit]


def parse_size(text: str) -> int:
    """Parse a size like `500m` or `20g`, in binary units. Raises ArgumentTypeError."""
    try:
        return parse_size_bytes(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"{error}: write 500m or 20g") from error


def parse_count(text: str) -> int:
    """Parse a non-negative whole number of at most nine digits. Raises ArgumentTypeError."""
    if not (text.isascii() and text.isdecimal() and len(text) < 10):
        raise argparse.ArgumentTypeError(f"{text!r} is not a number")
    return int(text)


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> None:  # type: ignore[override]  # argparse would end the process
        raise BadHubUsage(f"{self.prog}: {message}\nRun '{self.prog} --help' for more information")


def make_parser(
    program: str, description: str, usage: str | None = None
) -> argparse.ArgumentParser:
    """Create a parser that raises BadHubUsage on errors. Name flags after HubConfig fields."""
    return _Parser(
        prog=program,
        allow_abbrev=False,
        description=description,
        usage=usage,
        formatter_class=HubHelpFormatter,
    )


def make_hub_parser() -> argparse.ArgumentParser:
    """Build the parser for running the hub; options that take a value default to None."""
    parser = make_parser("sampan hub", DESCRIPTION, "sampan hub [COMMAND] --root DIR [OPTIONS]")
    add = parser.add_argument
    add_storage_flags(parser)
    add(
        "--shared",
        action="store_true",
        help="share the database and bucket with other hub instances",
    )
    add("--s3-redirect", action="store_true",
        help="redirect layer downloads to presigned URLs of the bucket")  # fmt: skip
    add("--listen", metavar="ADDR:PORT", help="listen address (default 127.0.0.1:5000)")
    add("--public-url", metavar="URL", help="public URL of the hub, for browsers and clients")
    add("--trusted-proxy", dest="trusted_proxies", action="append", metavar="CIDR",
        help="reverse proxies whose X-Forwarded headers are trusted (repeatable)")  # fmt: skip
    add("--tls-cert", metavar="FILE", help="certificate chain (PEM)")
    add("--tls-key", metavar="FILE", help="private key (PEM)")
    _add_account_flags(parser)
    add("--private-by-default", action="store_true",
        help="a push creates private repositories, regardless of the owner's setting")  # fmt: skip
    add("--public-by-default", action="store_true",
        help="make pushes public for new accounts and organizations (remembered)")  # fmt: skip
    add("--gc-interval", dest="gc_interval_s", type=parse_duration_s, metavar="TIME",
        help="garbage collection interval (default 1h; 0: disabled)")  # fmt: skip
    add("--audit-age", dest="audit_age_s", type=parse_duration_s, metavar="TIME",
        help="audit log retention (default 365d; 0: forever)")  # fmt: skip
    add("--vulnerability-db", dest="known_faults", metavar="PATH",
        help="vulnerability database (OSV): a directory or an archive")  # fmt: skip
    add("--known-faults", metavar="PATH", help="the earlier name of --vulnerability-db")
    _add_automation_flags(parser)
    _add_mirror_flags(parser)
    return parser


def _add_account_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--sign-up", choices=SIGN_UP_POLICIES,
        help="who can sign up: everybody (open, the default), users whom an administrator "
        "approves (approval), or nobody (closed)")  # fmt: skip
    add("--no-sign-up", dest="sign_up", action="store_const", const=CLOSED,
        help="same as --sign-up closed")  # fmt: skip
    add("--sign-ups-per-hour", type=parse_count, metavar="N",
        help="limit on new accounts per IP address (default 10; 0: unlimited)")  # fmt: skip
    add_logins_flag(parser)
    add("--account-quota", type=parse_size, metavar="SIZE",
        help="storage quota per account, like 20g (default 0: unlimited)")  # fmt: skip
    add("--organization-quota", dest="organisation_quota", type=parse_size, metavar="SIZE",
        help="storage quota per organization (default 0: unlimited)")  # fmt: skip
    add("--organisation-quota", type=parse_size, metavar="SIZE",
        help="the earlier name of --organization-quota")  # fmt: skip
    add("--private-repositories-per-account", type=parse_count, metavar="N",
        help="private repositories per account or organization (default unlimited)")  # fmt: skip
    add(
        "--without-accounts",
        dest="accounts",
        action="store_false",
        help="allow anyone to push, pull and delete without authentication",
    )


def add_logins_flag(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--logins", metavar="FILE",
        help="SMTP, OIDC and LDAP settings (default: logins.toml in the root)")  # fmt: skip


def _add_automation_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--webhook-allow", action="append", metavar="CIDR",
        help="a private network that webhooks may reach (repeatable)")  # fmt: skip
    add("--git-allow", action="append", metavar="CIDR",
        help="a private network that git sources may be in (repeatable)")  # fmt: skip
    add("--git-folder", dest="git_folders", action="append", metavar="DIR",
        help="a directory that file URLs of git sources may point to (repeatable)")  # fmt: skip
    add("--builder", metavar="URL",
        help="engine for automated builds: unix:///run/sampan.sock, tcp://HOST:PORT")  # fmt: skip
    add("--builder-tls", metavar="DIR", help="ca.pem, cert.pem and key.pem for the engine")
    add(
        "--builder-registry",
        metavar="HOST:PORT",
        help="address at which the engine reaches this hub",
    )
    add("--builds-at-once", type=int, metavar="N", help="maximum concurrent builds (default 2)")
    add("--build-limit", dest="build_limit_s", type=parse_duration_s, metavar="TIME",
        help="build timeout (default 2h)")  # fmt: skip


def _add_mirror_flags(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    add("--mirror", dest="mirrors", action="append", metavar="NAME[=URL]",
        help="act as a pull-through cache for a registry, like docker.io (repeatable)")  # fmt: skip
    add("--mirror-credentials", metavar="FILE",
        help="credentials for mirrored registries: a config.json from docker login")  # fmt: skip
    add("--mirror-quota", type=parse_size, metavar="SIZE",
        help="storage limit for mirrored images (default 20g; 0: unlimited)")  # fmt: skip
    add("--mirror-age", dest="mirror_age_s", type=parse_duration_s, metavar="TIME",
        help="time until a cached tag is checked again (default 10m)")  # fmt: skip


def add_storage_flags(parser: argparse.ArgumentParser, *, has_blobs: bool = True) -> None:
    """Add the flags that every command takes, so that scripts can pass the same ones to all.

    They cover the root, database, S3, garbage collection ages and log level. Without `has_blobs`,
    all but the first two are listed as "Accepted without effect".
    """
    add = parser.add_argument
    add("--root", type=Path, required=True, metavar="DIR", help="data directory of the hub")
    add("--database-url", metavar="URL", help="postgresql://USER@HOST/NAME instead of SQLite")
    group = parser if has_blobs else parser.add_argument_group("Accepted without effect")

    def add_blob_flag(name: str, text: str, **options: Any) -> None:
        group.add_argument(name, help=text if has_blobs else None, **options)

    add_blob_flag("--storage", "s3://BUCKET/PREFIX instead of files in the root", metavar="URL")
    add_blob_flag("--s3-endpoint", "an S3-compatible server (default: AWS)", metavar="URL")
    add_blob_flag("--s3-region", "region of the bucket", metavar="NAME")
    for name, text in (
        ("lease", "unreferenced blobs are kept (default 24h)"),
        ("untagged-age", "untagged manifests are kept (default 30d; 0: forever)"),
        ("upload-age", "unfinished uploads are kept (default 7d)"),
    ):
        field = name.replace("-", "_") + "_s"
        add_blob_flag(
            f"--{name}", f"how long {text}", dest=field, type=parse_duration_s, metavar="TIME"
        )
    add_blob_flag("--log-level", "minimum log level (default info)", choices=sorted(LEVELS))


def build_config(args: argparse.Namespace) -> HubConfig:
    """Make the validated configuration from parsed flags.

    Raises BadHubUsage. Flags that are None or are not HubConfig fields are ignored, and lists
    become tuples.
    """
    names = set(HubConfig.__struct_fields__)
    values = {key: value for key, value in vars(args).items() if key in names}
    values = {
        key: tuple(value) if isinstance(value, list) else value for key, value in values.items()
    }
    config = HubConfig(**{key: value for key, value in values.items() if value is not None})
    check_config(config)
    return config


def check_hub_exists(config: HubConfig) -> None:
    """Raise NotFound if the root has no hub: a mistyped root mustn't become a new one."""
    if not config.has_database():
        raise NotFound(f"no hub in {config.root}")


def load(arguments: list[str]) -> HubConfig:
    """Parse the command line into the hub's validated configuration. Raises BadHubUsage."""
    return build_config(make_hub_parser().parse_args(arguments))


def check_config(config: HubConfig) -> None:
    """Raise BadHubUsage if a setting is invalid or conflicts with another setting."""
    host, _, port = config.listen.rpartition(":")
    if not host or not port.isdecimal() or int(port) > 65535:
        raise BadHubUsage(f"--listen: {config.listen!r} is not ADDR:PORT")
    if bool(config.tls_cert) != bool(config.tls_key):
        raise BadHubUsage("--tls-cert and --tls-key must be used together")
    if config.public_url and urlsplit(config.public_url).scheme not in {"http", "https"}:
        raise BadHubUsage(f"--public-url: {config.public_url!r} is not an http or https URL")
    if config.path and not _PATH_PREFIX_PATTERN.fullmatch(config.path):
        raise BadHubUsage(f"--public-url: the path {config.path!r} is not a plain URL path")
    if config.storage and not config.storage.startswith("s3://"):
        raise BadHubUsage(f"--storage: {config.storage!r} is not s3://BUCKET or s3://BUCKET/PREFIX")
    if config.shared and not (config.storage and config.database_url.startswith("postgres")):
        raise BadHubUsage("--shared needs --database-url of a PostgreSQL server and --storage")
    if config.s3_redirect and not config.storage:
        raise BadHubUsage("--s3-redirect needs --storage")
    if config.logins and not config.accounts:
        raise BadHubUsage("--logins needs accounts")
    if config.private_by_default and config.public_by_default:
        raise BadHubUsage("use either --private-by-default or --public-by-default")
    if config.builds_at_once < 1:
        raise BadHubUsage("--builds-at-once must be at least 1")
    if config.mirror_credentials and not config.mirrors:
        raise BadHubUsage("--mirror-credentials needs --mirror")
    try:
        parse_upstreams(config.mirrors)
    except InvalidArgument as error:
        raise BadHubUsage(error.message) from error
    if config.lease_s < MIN_LEASE_S:
        raise BadHubUsage(f"--lease must be at least {MIN_LEASE_S}s: pushes rely on it")
