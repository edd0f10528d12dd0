"""Runs real MCP servers and A2A agents, and the manual's recipes for them, with the packages that users install.

A *suite* is a set of scenarios that share one secure cluster. To add one, give a folder here an `__init__.py` and a
`suites.py` with a list `SUITES`. The modules, from the lowest to the highest:

    packages    the pinned packages for Python, Node and Go, and the SDKs of this checkout or of a release
    release     the program, the SDKs and the pages of the last release
    stage       what one scenario has for itself: a tenant, a folder and its processes
    suite       what a suite declares, and how it runs
"""
