"""Replaces the cluster in tests.

>>> from rollcall_client import Client
>>> from rollcall_client.testing import FakeCluster
>>> with FakeCluster() as cluster, Client("https://any.example:7900") as client:
...     me = client.register("translator", "http://10.0.0.7:8080")
...     [service.name for service in cluster.services]
['translator']

| read in this order | what it is |
|---|---|
| `cluster` | `FakeCluster`, for programs |
| `node` | answers requests as a node does |
| `registry` | the registrations and their history |
| `instance`, `described`, `matching` | one registration; its tools or its card; the filters |
"""

from .cluster import FakeCluster

__all__ = ["FakeCluster"]
