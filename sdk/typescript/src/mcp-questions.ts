// Rule 23: keeps the answer to a lost session's question from reaching the session that has replaced it. Each session
// numbers its questions from the start, so a user's late "yes" could confirm another call's question.

import { EventSplitter } from "./event-splitter.js";
import { asObject, type JsonObject, parseObject } from "./json.js";
import { ANSWER_BYTES_MAX } from "./limits.js";

const prefixOf = (renewals: number): string => `rollcall-${renewals}-`;

/** Gives an answer the id that the server has chosen. Returns nothing if the question came from an earlier session. */
export function translateAnswer(answer: JsonObject, renewals: number): JsonObject | undefined {
  const prefix = prefixOf(renewals);
  if (typeof answer.id !== "string" || !answer.id.startsWith(prefix)) return undefined;
  return { ...answer, ...parseObject(Buffer.from(`{"id":${answer.id.slice(prefix.length)}}`)) };
}

/** Gives the questions in one event stream ids that no earlier session had. Holds back only half an event. */
export function markQuestions(renewals: number): (chunk: Buffer) => Buffer {
  const splitter = new EventSplitter(ANSWER_BYTES_MAX);
  const prefix = prefixOf(renewals);
  return (chunk) =>
    Buffer.concat(splitter.split(chunk).flatMap(({ content, ending }) => [mark(content, prefix), ending]));
}

function mark(event: Buffer, prefix: string): Buffer {
  if (!event.includes('"method"')) return event;
  const lines = event.toString().split(/\r?\n/);
  const isData = (line: string): boolean => line.startsWith("data:");
  const data = lines.filter(isData).map((line) => line.slice("data:".length));
  const message = parseObject(Buffer.from(data.join("\n")));
  const params = asObject(message.params);
  if ("method" in message && "id" in message) message.id = prefix + JSON.stringify(message.id);
  else if (message.method === "notifications/cancelled" && "requestId" in params)
    params.requestId = prefix + JSON.stringify(params.requestId);
  else return event;
  return Buffer.from([...lines.filter((line) => !isData(line)), `data: ${JSON.stringify(message)}`].join("\n"));
}
