// Lets a scenario give orders by HTTP to a recipe that stays open.

import { randomUUID } from "node:crypto";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { Client } from "rollcall-client";

let directory;

/** The `client` of the recipes. Not all of them keep their directory, and a scenario must see its instances. */
export const client = new (class extends Client {
  async directory(...options) {
    directory = await super.directory(...options);
    return directory;
  }
})();

/** Frameworks hand a tool's error to the model, so a turn succeeds only if its answer has what the replica said. */
async function takeTurn(say, word) {
  const beganAt = performance.now();
  const text = await say(word).catch((error) => `thrown: ${error?.stack ?? error}`);
  const port = new RegExp(`${word}@(\\d+)`).exec(text)?.[1];
  const duration_s = (performance.now() - beganAt) / 1000;
  return { word, port: port ? Number(port) : null, text: text.slice(0, 600), duration_s };
}

async function converse(beginConversation, { count, turns, at_once, prefix }) {
  const outcomes = [];
  let begun = 0;
  const work = async () => {
    while (begun++ < count) {
      const say = beginConversation();
      for (let turn = 0; turn < turns; turn++) outcomes.push(await takeTurn(say, `${prefix}-${randomUUID()}`));
    }
  };
  await Promise.all(Array.from({ length: at_once }, work));
  return outcomes;
}

/** `beginConversation` returns a function that takes one turn about a word, and returns the answer's text. */
export function obey(beginConversation) {
  const server = createServer(async (request, response) => {
    const answer =
      request.method === "GET"
        ? directory.instances.map(({ url }) => Number(new URL(url).port))
        : await converse(beginConversation, await json(request));
    response.end(JSON.stringify(answer));
  });
  server.listen(Number(process.argv[2]), "127.0.0.1");
}
