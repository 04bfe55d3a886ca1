"""The recorder: a history of events and load on the disk, open problems, and alerts."""
