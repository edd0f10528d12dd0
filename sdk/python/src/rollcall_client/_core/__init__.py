"""What both clients share. All traffic runs here, in one event loop in its own thread.

The numbers of rules mean those of `docs/reference/client-rules.md`.

| read in this order | what it does |
|---|---|
| `thread`, `lookup` | run the event loop; find the addresses of hosts |
| `interrupts` | keeps Ctrl-C from leaving a lock held |
| `limits` | says how much the SDK reads and sends |
| `request`, `endpoints` | what to send; where to send it, and in which order |
| `transport`, `pools` | exchange one request and its response; keep the connections to each address |
| `sender`, `fallback` | decide whether a response is an answer; probe learned and given endpoints |
| `nodes` | finds a node that can answer: other nodes, pauses, deadlines |
| `race`, `tasks` | try further nodes while one is slow; end the attempts that lost |
| `hedging` | decides when a lookup goes to a further node |
| `staleness`, `comparison` | notice a stale node; find a better one |
| `calls` | one function for each call of the HTTP API |
| `lease`, `registrar`, `leases` | keep instances registered |
| `described`, `reminder` | send tools or a card along; log what is not registered |
| `feed`, `known` | follow changes over many connections; complete short events, and share equal tools |
| `follower`, `inbox`, `mirror` | receive these changes for watches and directories |
| `opening`, `replicas` | open a directory; decide which instances stand for a search result |
| `cached_mirror`, `cache_file` | keep a directory in a file |
| `selection`, `usable`, `avoidance` | choose one of several instances; judge its address; remember its failures |
| `balancing` | spreads calls by rounds and by unanswered requests |
| `attempts`, `failures` | try several instances; tell what an error says about one |
| `routing`, `urls` | lead the program's own HTTP requests to instances, in the program's threads |
| `outline` | says what routing keeps of an instance that has left |
| `exchange`, `wire` | take one such request to its instance; what they need of an HTTP library |
| `a2a`, `json_texts`, `mcp` | keep conversations together; find their ids; keep and renew sessions, and fail calls |
| `mcp_questions`, `event_splitter` | keep the questions of renewed sessions apart; find the events of a stream |
| `sigterm`, `drain`, `open_requests` | delay the signal; let a server's calls finish; tell calls from idle streams |
| `session_calls`, `task_subscription` | refuse an MCP session's late calls; follow the state of an A2A task |
| `core` | ties them together, and survives a fork |
"""
