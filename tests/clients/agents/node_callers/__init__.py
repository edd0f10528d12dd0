"""The recipes of the TypeScript SDK for callers, each with its real framework and a scripted model."""
