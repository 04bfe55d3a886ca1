"""The theme shared by the hub and the dashboard: a base template, a style sheet and a script."""
