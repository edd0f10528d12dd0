// Mastra takes the models of the AI SDK.

import { beginConversation as beginWith } from "./language-model.mjs";

export { model } from "./language-model.mjs";

export function beginConversation(agent) {
  return beginWith(agent, (messages) => agent.generate(messages));
}
