"""LLBBridge: the calls of a client or a frontend that drives a build."""
