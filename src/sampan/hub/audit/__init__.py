"""The audit log: each change is recorded in its own transaction, with actor and address."""
