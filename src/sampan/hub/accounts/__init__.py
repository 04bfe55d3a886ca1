"""Accounts, organisations, teams, credentials, sessions, and the permissions that follow."""
