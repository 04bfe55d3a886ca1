"""Plan `stack deploy --atomic`, which gives a file the meaning that it has on one server."""
