"""Judges other projects' client libraries by one set of scenarios, with the settings that the manual gives.

To add a client, read `client` and then `manual`. The other modules, from the lowest to the highest:

    processes   ports, child processes, and waiting for a condition
    cluster     three nodes from `rollcall cluster init`, and what an operator asks of them
    proxy       HAProxy with a file of cluster/proxy
    load        ten calls a second to a caller, and what became of each
    world       one client's cluster, proxy, caller and replicas
    verdict     compares figures with promises and with a client's limits
    scenarios   what happens to each client; `grpc_scenarios` and `proxy_scenarios` have more for some

A run keeps no state outside its folder of logs and the project's cache.
"""
