"""The look that the hub's pages and the dashboard share: a frame, a style sheet, a script."""
