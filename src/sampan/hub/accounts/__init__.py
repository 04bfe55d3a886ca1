"""Accounts, organisations, teams, credentials, sessions, and permissions."""
