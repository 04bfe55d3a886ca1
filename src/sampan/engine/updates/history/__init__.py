"""The history of changes of each project or standalone container."""
