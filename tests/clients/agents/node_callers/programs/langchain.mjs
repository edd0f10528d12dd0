// LangChain. The scripted model calls the tool with the user's last word, and repeats the result.

import { randomUUID } from "node:crypto";
import { BaseChatModel } from "@langchain/core/language_models/chat_models";
import { AIMessage } from "@langchain/core/messages";

class ScriptedModel extends BaseChatModel {
  _llmType() {
    return "script";
  }

  bindTools(tools) {
    this.toolName = tools.find(({ name }) => name.endsWith("translate")).name;
    return this;
  }

  async _generate(messages) {
    const last = messages.at(-1);
    const call = { id: randomUUID(), name: this.toolName, args: { word: last.text.split(" ").at(-1) } };
    const message = new AIMessage(last.type === "tool" ? last.text : { content: "", tool_calls: [call] });
    return { generations: [{ text: message.text, message }] };
  }
}

export const model = new ScriptedModel({});

export function beginConversation(agent) {
  let messages = [];
  return async (word) => {
    ({ messages } = await agent.invoke({ messages: [...messages, { role: "user", content: `Translate ${word}` }] }));
    return messages.at(-1).text;
  };
}
