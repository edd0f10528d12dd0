"""What the lines of a scenario mean. The README describes each step."""

from . import calls, cluster, conversations, endpoints, leases, requests, watches
from .table import find

__all__ = ["calls", "cluster", "conversations", "endpoints", "find", "leases", "requests", "watches"]
