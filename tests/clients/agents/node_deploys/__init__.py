"""Runs the recipes of docs/guides/deploy-node.md with the real packages."""
