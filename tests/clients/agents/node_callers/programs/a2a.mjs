// The official client of A2A. The second turn names the task, and the third only the context.

import { randomUUID } from "node:crypto";
import { GetTaskRequest, SendMessageRequest } from "@a2a-js/sdk";

export const model = undefined;

let conversations = 0;

async function sendByStream(agent, request) {
  let id;
  for await (const { payload } of agent.sendMessageStream(request)) id = payload.value.taskId ?? payload.value.id;
  return await agent.getTask(GetTaskRequest.fromJSON({ id }));
}

export function beginConversation(agent) {
  const streams = conversations++ % 2 === 0;
  let task;
  let turns = 0;
  return async (word) => {
    const ids = [{}, { taskId: task?.id }, { contextId: task?.contextId }][turns++];
    const message = { messageId: randomUUID(), role: "ROLE_USER", parts: [{ text: word }], ...ids };
    const request = SendMessageRequest.fromJSON({ message });
    task = await (streams ? sendByStream(agent, request) : agent.sendMessage(request));
    const text = task.status.message.parts[0].content.value;
    return text.endsWith(`in turn ${turns}`) ? text : `the agent has forgotten a part of ${turns} turns`;
  };
}
