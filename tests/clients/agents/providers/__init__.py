"""MCP servers and A2A agents get into the registry with their tools or cards, and their stop cuts no call.

`servers` has ordinary programs that know nothing of Rollcall, and `callers` has programs with the official clients.
"""
