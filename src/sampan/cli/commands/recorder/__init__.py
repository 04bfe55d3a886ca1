"""The verbs that read the recorder: `status`, `why`, `alerts`, and the charts of `stats`."""
