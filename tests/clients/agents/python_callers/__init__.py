"""The recipes of `sdk/python/docs/agents.md`, with their real frameworks and scripted models."""
