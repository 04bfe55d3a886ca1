"""The ACME accounts that the engine stores in advance for an older Caddy."""

import json

import pytest

from sampan.engine.domains.accounts import (
    create_missing_accounts,
    list_abandoned_accounts,
    remove_account,
)
from sampan.engine.domains.settings import INTERNAL_CA, DomainSettings

PRODUCTION = "storage/acme/acme-v02.api.letsencrypt.org-directory/users"
STAGING = "storage/acme/acme-staging-v02.api.letsencrypt.org-directory/users"
SETTINGS = DomainSettings(email="Ann@shop.test")


@pytest.fixture
def directory(tmp_path):
    (tmp_path / "caddy/storage").mkdir(parents=True)
    return tmp_path / "caddy"


def read_files(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_lets_encrypt_gets_an_account_for_production_and_one_for_staging(directory):
    create_missing_accounts(directory, SETTINGS)
    for users in (PRODUCTION, STAGING):
        account = directory / users / "ann@shop.test"
        assert json.loads((account / "ann.json").read_text()) == {
            "contact": ["mailto:ann@shop.test"]
        }
        assert (account / "ann.key").stat().st_mode & 0o777 == 0o600


@pytest.mark.parametrize("later", [SETTINGS, DomainSettings(), DomainSettings(acme=INTERNAL_CA)])
def test_an_existing_account_is_kept_and_no_other_is_added(directory, later):
    create_missing_accounts(directory, SETTINGS)
    before = read_files(directory)
    create_missing_accounts(directory, later)
    assert read_files(directory) == before


def test_a_draft_left_by_a_killed_daemon_is_replaced(directory):
    (directory / "account.new").mkdir()
    (directory / "account.new/bob.key").write_text("partial")
    create_missing_accounts(directory, SETTINGS)
    assert {path.name for path in read_files(directory)} == {"ann.json", "ann.key"}


def test_a_symlink_in_the_storage_does_not_lead_outside(directory, tmp_path):
    (tmp_path / "outside").mkdir()
    (directory / "storage/acme").symlink_to(tmp_path / "outside")
    create_missing_accounts(directory, SETTINGS)
    assert not list((tmp_path / "outside").iterdir())


def test_only_an_unregistered_account_of_a_removed_address_is_deleted(directory):
    create_missing_accounts(directory, SETTINGS)
    (directory / PRODUCTION / "ann@shop.test/ann.json").write_text('{"status": "valid"}')
    assert list_abandoned_accounts(directory, SETTINGS) == []
    (account,) = list_abandoned_accounts(directory, DomainSettings())
    remove_account(directory, account)
    assert {path.parent.parent for path in read_files(directory)} == {directory / PRODUCTION}
