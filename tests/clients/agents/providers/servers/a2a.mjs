// An A2A agent by the official SDK. Its card is below the path that the second argument gives, if there is one.
import { AgentCard, Task } from "@a2a-js/sdk";
import { AgentEvent, DefaultRequestHandler, InMemoryTaskStore } from "@a2a-js/sdk/server";
import { agentCardHandler, jsonRpcHandler, UserBuilder } from "@a2a-js/sdk/server/express";
import express from "express";

const [port, path = ""] = process.argv.slice(2);
const url = `http://127.0.0.1:${port}${path}/rpc`;

const card = AgentCard.fromJSON({
  name: "Travel Agent",
  description: "Plans trips",
  version: "1.2.0",
  supportedInterfaces: [{ url, protocolBinding: "JSONRPC", protocolVersion: "1.0" }],
  capabilities: { streaming: true },
  defaultInputModes: ["text/plain"],
  defaultOutputModes: ["text/plain"],
  skills: [{ id: "plan-trip", name: "Plan", description: "Plans a trip day by day", tags: ["travel"] }],
});

const executor = {
  async execute({ taskId, contextId }, events) {
    const task = Task.fromJSON({ id: taskId, contextId, status: { state: "TASK_STATE_COMPLETED" } });
    events.publish(AgentEvent.task(task));
    events.finished();
  },
  async cancelTask() {},
};

const requestHandler = new DefaultRequestHandler(card, new InMemoryTaskStore(), executor);
const app = express();
app.use(`${path}/.well-known/agent-card.json`, agentCardHandler({ agentCardProvider: requestHandler }));
app.use(`${path}/rpc`, jsonRpcHandler({ requestHandler, userBuilder: UserBuilder.noAuthentication }));
app.listen(Number(port), "127.0.0.1");
