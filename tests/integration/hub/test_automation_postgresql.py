"""Webhooks and builds on PostgreSQL: the same tests as on SQLite."""

import pytest

from unit.hub.automation import conftest
from unit.hub.automation import test_builds as builds
from unit.hub.automation import test_webhooks as webhooks
from unit.hub.automation.world import World

poll = builds.poll
repository = conftest.repository


@pytest.fixture
def world(tmp_path, postgresql):
    world = World(tmp_path, postgresql.make_database())
    yield world
    world.database.close()


test_a_push = webhooks.test_a_push_is_one_delivery_for_each_webhook
test_retries = webhooks.test_retries_continue_across_restarts_and_success_is_recorded_once
test_giving_up = webhooks.test_giving_up_and_replaying
test_old_deliveries_are_deleted = webhooks.test_old_deliveries_are_deleted
test_the_queue = builds.test_one_build_of_a_tag_at_a_time_the_oldest_first
test_a_crash = builds.test_a_build_interrupted_by_a_crash_is_retried_at_most_three_times
test_cancelling = builds.test_cancelling
test_polling = builds.test_polling_builds_changed_refs_and_not_preexisting_refs
