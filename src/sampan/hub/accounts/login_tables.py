"""Tables for email links, two-factor authentication and single sign-on.

    accounts --+-- confirmed_addresses     the verified email address
               |-- second_factors --< recovery_codes
               |--< outside_logins         the LDAP or OpenID Connect identity
               `--< login_links >-- organisations

Link secrets and recovery codes are stored as SHA-256 hashes. TOTP secrets are encrypted with
sealing.key.
"""

from sqlalchemy import (
    BigInteger,
    Boolean,
    Column,
    Index,
    String,
    Table,
    Text,
    UniqueConstraint,
    false,
)

from sampan.hub.db.migrations import make_step
from sampan.hub.db.schema import make_foreign_key, metadata

# providers
LDAP = "ldap"
OIDC = "oidc"


confirmed_addresses = Table(
    "confirmed_addresses",
    metadata,
    make_foreign_key("account_id", "accounts.id", primary_key=True),
    Column("email", String(255), nullable=False),  # valid while it matches the account's address
)

second_factors = Table(
    "second_factors",
    metadata,
    make_foreign_key("account_id", "accounts.id", primary_key=True),
    Column("secret", Text, nullable=False),
    Column("is_on", Boolean, nullable=False, server_default=false()),  # set by the first valid code
    Column("last_step", BigInteger, nullable=False, server_default="0"),  # prevents code reuse
)

recovery_codes = Table(
    "recovery_codes",
    metadata,
    Column("fingerprint", String(64), primary_key=True),
    make_foreign_key("account_id", "accounts.id"),
    Index("recovery_codes_by_account", "account_id"),
)

outside_logins = Table(
    "outside_logins",
    metadata,
    Column("provider", String(16), primary_key=True),
    # The issuer of `subject`: the OpenID Connect provider's URL, or "" for LDAP.
    Column("issuer", String(255), primary_key=True, server_default=""),
    Column("subject", String(255), primary_key=True),
    make_foreign_key("account_id", "accounts.id"),
    Column("seen_ns", BigInteger, nullable=False),  # when the provider last confirmed the user
    Column("is_gone", Boolean, nullable=False, server_default=false()),  # the account is suspended
    Column("is_warned", Boolean, nullable=False, server_default=false()),  # warning email was sent
    Column("refresh_token", Text),  # encrypted; see sso/oidc_refresh.py
    UniqueConstraint("provider", "account_id"),
    Index("outside_logins_by_account", "account_id"),
)

login_links = Table(
    "login_links",
    metadata,
    Column("id", String(36), primary_key=True),
    Column("fingerprint", String(64), nullable=False, unique=True),
    Column("kind", String(16), nullable=False),
    make_foreign_key("account_id", "accounts.id", nullable=True),
    # The account's security stamp at creation. For an invitation, the inviter's token ID, if any.
    Column("stamp", String(32), nullable=False, server_default=""),
    Column("email", String(255), nullable=False, server_default=""),
    make_foreign_key("organisation_id", "organisations.id", nullable=True),
    Column("role", String(16), nullable=False, server_default=""),
    Column("team", String(30), nullable=False, server_default=""),
    Column("inviter", String(255), nullable=False, server_default=""),
    Column("created_ns", BigInteger, nullable=False),
    Column("expires_ns", BigInteger, nullable=False),
    Index("login_links_by_account", "account_id"),
    Index("login_links_by_organisation", "organisation_id"),
)

TABLES = (confirmed_addresses, second_factors, recovery_codes, outside_logins, login_links)

_ACCOUNT = "BIGINT NOT NULL REFERENCES accounts (id) ON DELETE CASCADE"
ADD_LOGINS = make_step(
    "ALTER TABLE organisations ADD COLUMN needs_codes BOOLEAN DEFAULT false NOT NULL",
    (
        f"CREATE TABLE confirmed_addresses (account_id {_ACCOUNT} PRIMARY KEY, "
        "email VARCHAR(255) NOT NULL)"
    ),
    (
        f"CREATE TABLE second_factors (account_id {_ACCOUNT} PRIMARY KEY, secret TEXT NOT NULL, "
        "is_on BOOLEAN DEFAULT false NOT NULL, last_step BIGINT DEFAULT 0 NOT NULL)"
    ),
    (
        "CREATE TABLE recovery_codes (fingerprint VARCHAR(64) NOT NULL PRIMARY KEY, "
        f"account_id {_ACCOUNT})"
    ),
    "CREATE INDEX recovery_codes_by_account ON recovery_codes (account_id)",
    (
        "CREATE TABLE outside_logins (provider VARCHAR(16) NOT NULL, "
        "subject VARCHAR(255) NOT NULL, "
        f"account_id {_ACCOUNT}, seen_ns BIGINT NOT NULL, is_gone BOOLEAN DEFAULT false NOT NULL, "
        "PRIMARY KEY (provider, subject), UNIQUE (provider, account_id))"
    ),
    "CREATE INDEX outside_logins_by_account ON outside_logins (account_id)",
    (
        "CREATE TABLE login_links (id VARCHAR(36) NOT NULL PRIMARY KEY, "
        "fingerprint VARCHAR(64) NOT NULL UNIQUE, kind VARCHAR(16) NOT NULL, "
        "account_id BIGINT REFERENCES accounts (id) ON DELETE CASCADE, "
        "stamp VARCHAR(32) DEFAULT '' NOT NULL, email VARCHAR(255) DEFAULT '' NOT NULL, "
        "organisation_id BIGINT REFERENCES organisations (id) ON DELETE CASCADE, "
        "role VARCHAR(16) DEFAULT '' NOT NULL, team VARCHAR(30) DEFAULT '' NOT NULL, "
        "inviter VARCHAR(255) DEFAULT '' NOT NULL, created_ns BIGINT NOT NULL, "
        "expires_ns BIGINT NOT NULL)"
    ),
    "CREATE INDEX login_links_by_account ON login_links (account_id)",
    "CREATE INDEX login_links_by_organisation ON login_links (organisation_id)",
)

# Adds the issuer to a linked login's primary key; identities.migrate_issuer fills it in
ADD_ISSUERS = make_step(
    "DROP INDEX outside_logins_by_account",
    "ALTER TABLE outside_logins RENAME TO former_outside_logins",
    (
        "CREATE TABLE outside_logins (provider VARCHAR(16) NOT NULL, "
        "issuer VARCHAR(255) DEFAULT '' NOT NULL, subject VARCHAR(255) NOT NULL, "
        f"account_id {_ACCOUNT}, seen_ns BIGINT NOT NULL, is_gone BOOLEAN DEFAULT false NOT NULL, "
        "is_warned BOOLEAN DEFAULT false NOT NULL, refresh_token TEXT, "
        "PRIMARY KEY (provider, issuer, subject), UNIQUE (provider, account_id))"
    ),
    (
        "INSERT INTO outside_logins (provider, subject, account_id, seen_ns, is_gone) "
        "SELECT provider, subject, account_id, seen_ns, is_gone FROM former_outside_logins"
    ),
    "DROP TABLE former_outside_logins",
    "CREATE INDEX outside_logins_by_account ON outside_logins (account_id)",
    "ALTER TABLE sessions ADD COLUMN company_session VARCHAR(64)",
)
