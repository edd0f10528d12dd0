// As call_a2a.py, by the official client for JavaScript.
import { SendMessageRequest, TaskState } from "@a2a-js/sdk";
import { ClientFactory, ClientFactoryOptions, DefaultAgentCardResolver } from "@a2a-js/sdk/client";

function fetchWithToken(url, options) {
  const headers = { ...options?.headers, authorization: `Bearer ${process.env.ROLLCALL_TOKEN}` };
  return fetch(url, { ...options, headers });
}

const cardResolver = new DefaultAgentCardResolver({ fetchImpl: fetchWithToken });
const factory = new ClientFactory(ClientFactoryOptions.createFrom(ClientFactoryOptions.default, { cardResolver }));
const agent = await factory.createFromUrl(process.argv[2]);

const message = { messageId: "1", role: "ROLE_USER", parts: [{ text: "Rome" }] };
let state = TaskState.TASK_STATE_UNSPECIFIED;
for await (const event of agent.sendMessageStream(SendMessageRequest.fromJSON({ message }))) {
  state = event.payload.value.status?.state ?? state;
}
console.log("result:", TaskState[state]);
