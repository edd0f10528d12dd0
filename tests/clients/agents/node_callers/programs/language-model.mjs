// The scripted model for the AI SDK and Mastra. It calls the tool with the user's last word, and repeats the result.

import { randomUUID } from "node:crypto";

const usage = { inputTokens: { total: 1 }, outputTokens: { total: 1 } };

function reply(part, reason) {
  return { content: [part], finishReason: { unified: reason }, usage, warnings: [] };
}

export const model = {
  specificationVersion: "v3",
  provider: "script",
  modelId: "script",
  supportedUrls: {},
  async doGenerate({ prompt, tools }) {
    const { role, content } = prompt.at(-1);
    if (role === "tool") return reply({ type: "text", text: JSON.stringify(content.at(-1).output) }, "stop");
    const toolName = tools.find(({ name }) => name.endsWith("translate")).name;
    const input = JSON.stringify({ word: content.at(-1).text.split(" ").at(-1) });
    return reply({ type: "tool-call", toolCallId: randomUUID(), toolName, input }, "tool-calls");
  },
};

export function beginConversation(agent, generate = (messages) => agent.generate({ messages })) {
  const messages = [];
  return async (word) => {
    messages.push({ role: "user", content: `Translate ${word}` });
    const { text } = await generate([...messages]);
    messages.push({ role: "assistant", content: text });
    return text;
  };
}
