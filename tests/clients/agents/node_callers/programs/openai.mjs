// OpenAI's agents. The scripted model calls the tool with the user's last word, and repeats the result.

import { randomUUID } from "node:crypto";
import { run, Usage } from "@openai/agents";

function replyTo(last) {
  if (last.type === "function_call_result") {
    const content = [{ type: "output_text", text: JSON.stringify(last.output) }];
    return { type: "message", role: "assistant", status: "completed", content };
  }
  const word = last.content.split(" ").at(-1);
  return { type: "function_call", callId: randomUUID(), name: "translate", arguments: JSON.stringify({ word }) };
}

export const model = {
  async getResponse({ input }) {
    return { usage: new Usage(), output: [replyTo(typeof input === "string" ? { content: input } : input.at(-1))] };
  },
};

export function beginConversation(agent) {
  let history = [];
  return async (word) => {
    const result = await run(agent, [...history, { role: "user", content: `Translate ${word}` }]);
    history = result.history;
    return result.finalOutput;
  };
}
