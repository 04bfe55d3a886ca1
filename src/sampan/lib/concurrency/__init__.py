"""Threads, tasks, locks, clocks and undo steps for programs with an event loop."""
