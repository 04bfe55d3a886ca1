"""The tables of accounts. Times are nanoseconds since the epoch.

    namespaces --+-- accounts -----+--< sessions, access_tokens, stars
                 |                 |--< organisation_members >--+
                 |                 |--< team_members >-- teams >-+
                 |                 `--< collaborators            |
                 `-- organisations ------------------------------+   teams --< team_roles

Tables for email links, two-factor authentication and single sign-on are in login_tables.py.

An account's or organisation's id is its namespace's id: both share one set of names and own
repositories. Secrets are stored only as hashes: passwords by argon2, tokens and sessions by
SHA-256. `stamp` is a random security stamp that is renewed with the password: tokens signed with an
older stamp are invalid.
"""

from sqlalchemy import (
    BigInteger,
    Boolean,
    Column,
    ForeignKey,
    Index,
    String,
    Table,
    Text,
    UniqueConstraint,
    false,
    true,
)

from sampan.hub.accounts.login_tables import ADD_ISSUERS, ADD_LOGINS, TABLES
from sampan.hub.db.migrations import SchemaPart, make_step
from sampan.hub.db.schema import Identifier, make_foreign_key, metadata


def _make_role_column() -> Column[str]:
    return Column("role", String(16), nullable=False)


accounts = Table(
    "accounts",
    metadata,
    make_foreign_key("id", "namespaces.id", primary_key=True),
    Column("password_hash", String(255)),
    Column("stamp", String(32), nullable=False),
    Column("full_name", String(100), nullable=False, server_default=""),
    Column("email", String(255), nullable=False, server_default=""),
    Column("is_admin", Boolean, nullable=False, server_default=false()),
    Column("is_active", Boolean, nullable=False, server_default=true()),
    Column("private_by_default", Boolean, nullable=False, server_default=false()),
    Column("last_login_ns", BigInteger),
)

organisations = Table(
    "organisations",
    metadata,
    make_foreign_key("id", "namespaces.id", primary_key=True),
    Column("full_name", String(100), nullable=False, server_default=""),
    Column("private_by_default", Boolean, nullable=False, server_default=false()),
    Column("needs_codes", Boolean, nullable=False, server_default=false()),  # two-factor required
)

organisation_members = Table(
    "organisation_members",
    metadata,
    make_foreign_key("organisation_id", "organisations.id", primary_key=True),
    make_foreign_key("account_id", "accounts.id", primary_key=True),
    _make_role_column(),
    Index("organisation_members_by_account", "account_id"),
)

teams = Table(
    "teams",
    metadata,
    Column("id", Identifier, primary_key=True),
    make_foreign_key("organisation_id", "organisations.id"),
    Column("name", String(30), nullable=False),
    Column("description", String(255), nullable=False, server_default=""),
    UniqueConstraint("organisation_id", "name"),
)

team_members = Table(
    "team_members",
    metadata,
    make_foreign_key("team_id", "teams.id", primary_key=True),
    make_foreign_key("account_id", "accounts.id", primary_key=True),
    Index("team_members_by_account", "account_id"),
)

team_roles = Table(
    "team_roles",
    metadata,
    make_foreign_key("team_id", "teams.id", primary_key=True),
    make_foreign_key("repository_id", "repositories.id", primary_key=True),
    _make_role_column(),
    Index("team_roles_by_repository", "repository_id"),
)

collaborators = Table(
    "collaborators",
    metadata,
    make_foreign_key("repository_id", "repositories.id", primary_key=True),
    make_foreign_key("account_id", "accounts.id", primary_key=True),
    _make_role_column(),
    Index("collaborators_by_account", "account_id"),
)

stars = Table(
    "stars",
    metadata,
    make_foreign_key("account_id", "accounts.id", primary_key=True),
    make_foreign_key("repository_id", "repositories.id", primary_key=True),
    Column("starred_ns", BigInteger, nullable=False),
    Index("stars_by_repository", "repository_id"),
)

access_tokens = Table(
    "access_tokens",
    metadata,
    Column("id", String(36), primary_key=True),
    make_foreign_key("account_id", "accounts.id"),
    Column("label", String(100), nullable=False),
    Column("scope", String(32), nullable=False),
    Column("fingerprint", String(64), nullable=False, unique=True),
    Column("is_active", Boolean, nullable=False, server_default=true()),
    Column("created_ns", BigInteger, nullable=False),
    Column("expires_ns", BigInteger),
    Column("used_ns", BigInteger),
    Column(  # the token that created this token; deletion cascades
        "maker_id", String(36), ForeignKey("access_tokens.id", ondelete="CASCADE")
    ),
    Column("limits", Text),  # JSON, see limits.py; NULL if the token is unrestricted
    Index("access_tokens_by_account", "account_id"),
    Index("access_tokens_by_maker", "maker_id"),
)

organisation_tokens = Table(
    "organisation_tokens",
    metadata,
    Column("id", String(36), primary_key=True),
    make_foreign_key("organisation_id", "organisations.id"),
    Column("label", String(100), nullable=False),
    Column("description", String(255), nullable=False, server_default=""),
    Column("creator", String(255), nullable=False),  # a name: the token outlives the account
    Column("fingerprint", String(64), nullable=False, unique=True),
    Column("limits", Text, nullable=False),
    Column("is_active", Boolean, nullable=False, server_default=true()),
    Column("created_ns", BigInteger, nullable=False),
    Column("expires_ns", BigInteger),
    Column("used_ns", BigInteger),
    Index("organisation_tokens_by_organisation", "organisation_id"),
)

sessions = Table(
    "sessions",
    metadata,
    Column("fingerprint", String(64), primary_key=True),
    make_foreign_key("account_id", "accounts.id"),
    Column("stamp", String(32), nullable=False),
    Column("created_ns", BigInteger, nullable=False),
    Column("expires_ns", BigInteger, nullable=False),
    Column("company_session", String(64)),  # SHA-256 of the provider's session ID
    Index("sessions_by_account", "account_id"),
)

# at most one row: see ownership.py
hub_defaults = Table("hub_defaults", metadata, Column("is_private", Boolean, nullable=False))


_ADD_PARENT_TOKEN = make_step(
    "ALTER TABLE access_tokens ADD COLUMN maker_id VARCHAR(36) "
    "REFERENCES access_tokens (id) ON DELETE CASCADE",
    "CREATE INDEX access_tokens_by_maker ON access_tokens (maker_id)",
)
_ADD_LIMITS = make_step(
    "ALTER TABLE access_tokens ADD COLUMN limits TEXT",
    "CREATE TABLE organisation_tokens (id VARCHAR(36) NOT NULL PRIMARY KEY, "
    "organisation_id BIGINT NOT NULL REFERENCES organisations (id) ON DELETE CASCADE, "
    "label VARCHAR(100) NOT NULL, description VARCHAR(255) DEFAULT '' NOT NULL, "
    "creator VARCHAR(255) NOT NULL, fingerprint VARCHAR(64) NOT NULL UNIQUE, "
    "limits TEXT NOT NULL, is_active BOOLEAN DEFAULT true NOT NULL, "
    "created_ns BIGINT NOT NULL, expires_ns BIGINT, used_ns BIGINT)",
    "CREATE INDEX organisation_tokens_by_organisation ON organisation_tokens (organisation_id)",
)
_KEEP_PUBLIC = make_step(
    "CREATE TABLE hub_defaults (is_private BOOLEAN NOT NULL)",
    "INSERT INTO hub_defaults VALUES (false)",
)


SCHEMA_PART = SchemaPart(
    "accounts",
    (
        accounts,
        organisations,
        organisation_members,
        teams,
        team_members,
        team_roles,
        collaborators,
        stars,
        access_tokens,
        organisation_tokens,
        sessions,
        hub_defaults,
        *TABLES,
    ),
    steps=(_ADD_PARENT_TOKEN, _ADD_LIMITS, ADD_LOGINS, ADD_ISSUERS, _KEEP_PUBLIC),
)
