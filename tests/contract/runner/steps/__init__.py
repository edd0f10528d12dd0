"""What the lines of a scenario mean. The README describes each step."""

from . import cluster, endpoints, leases, requests, watches
from .table import find

__all__ = ["cluster", "endpoints", "find", "leases", "requests", "watches"]
