"""Runs the scenarios of the clients' contract. It needs only Python's standard library.

Read in this order: `scenario` (the texts), `steps` (what a line means), `world` (what one scenario owns), `clients`,
`nodes`, `front`, `partition`, and the small tools in `machine` and `wire`.
"""
