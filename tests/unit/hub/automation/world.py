"""What webhooks and builds need, without a hub around them."""

import asyncio

from cryptography.fernet import Fernet
from sqlalchemy import insert, update

from sampan.hub.accounts import teams, users
from sampan.hub.automation import schema
from sampan.hub.automation.encryption import SecretCipher
from sampan.hub.automation.outgoing import PostOutcome
from sampan.hub.automation.webhooks import deliveries, hooks
from sampan.hub.automation.webhooks.dispatch import WebhookDispatcher
from sampan.hub.automation.webhooks.fairness import RetrySchedule
from sampan.hub.config import HubConfig
from sampan.hub.db import schema as registry
from sampan.hub.tables import open_database
from sampan.lib.concurrency.workers import Workers
from sampan.lib.units import NANOS
from unit.hub.running import Transactions, prepare_root, shown_repository

CIPHER = SecretCipher(Fernet.generate_key())


class Killed(BaseException):
    """Passes every `except Exception`."""


class World(Transactions):
    """A database with alice/app that survives `restart`, a clock that is turned, a receiver."""

    def __init__(self, root, url=""):
        prepare_root(root)
        self.now = 10**18
        self.up = True
        self.got = []
        self.config = HubConfig(root=root, database_url=url)
        self.schedule = RetrySchedule()
        self.database = None
        self.restart()
        self.add_repository("alice/app")

    def restart(self):
        if self.database is not None:
            self.database.close()
        self.database = open_database(self.config, Workers())
        self.dispatcher = WebhookDispatcher(
            database=self.database,
            cipher=CIPHER,
            sender=self,
            base_url="https://hub.example",
            schedule=self.schedule,
            clock_ns=lambda: self.now,
            random_fraction=lambda: 0.5,
        )

    async def post(self, url, body, headers):
        if self.up == "crash":
            raise Killed  # the process ends in the middle of an attempt
        self.got.append((url, body, dict(headers)))
        return PostOutcome(200 if self.up else 503, "", "hello", 5)

    def rounds(self):
        async def run():
            async with asyncio.TaskGroup() as tasks:
                await self.dispatcher.run_round(tasks)

        asyncio.run(run())

    def add_repository(self, name):
        """Make the repository with its owner; webhooks and pushes are for it from now on."""
        self.owner = name.partition("/")[0]
        self.write(users.create, self.owner, password_hash="x")
        self.repository_id = self.write(shown_repository, name, is_private=True)

    def let(self, who, role):
        self.write(teams.set_collaborator, self.repository_id, self.read(users.get, who), role)

    def hook(self, name="ci", url="https://ci.example/hook", created_ns=0):
        named = {"name": name, "url": url, "creator": self.owner, "cipher": CIPHER}
        made = self.write(hooks.create, self.repository_id, **named)
        self.execute(update(schema.webhooks).values(created_ns=created_ns))
        return made

    def push(self, *tags):
        event = {"digest": "sha256:x", "media_type": "m", "pusher": "alice"}
        event |= {"repository_id": self.repository_id, "time_ns": 1417566161 * NANOS}
        rows = [event | {"tag": tag} for tag in tags or ["latest"]]
        self.execute(insert(registry.push_events).values(rows))

    def deliveries(self, hook):
        return self.read(deliveries.list_deliveries, hook.id)[0]

    def attempts(self, delivery):
        return self.read(deliveries.list_attempts, [delivery.id])[delivery.id]
