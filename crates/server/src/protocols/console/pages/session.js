// The user's token. Only this tab keeps it, and new tabs ask the open ones.

import { BASE } from "./common.js";

// A proxy may serve several clusters at one origin.
const NAME = `rollcall ${BASE.pathname}`;
const ANSWER_MS = 150;

const channel = new BroadcastChannel(NAME);

export const currentToken = () => sessionStorage.getItem(NAME);

/** The open question to other tabs. Answers name theirs, because a frozen tab may answer an old one after a sign-out. */
let question = 0;

/** Keeps a token, or none. */
export function keep(next) {
  question = 0;
  if (next) sessionStorage.setItem(NAME, next);
  else sessionStorage.removeItem(NAME);
  dispatchEvent(new Event("identity"));
}

/** Signs out all tabs. */
export function signOut() {
  channel.postMessage({ signOut: true });
  keep(null);
}

/** Asks other tabs for a token. Returns whether one came soon. A busy tab may answer later. */
export async function askTabs() {
  const asked = currentToken();
  question = Math.random();
  channel.postMessage({ ask: question });
  await new Promise((done) => setTimeout(done, ANSWER_MS));
  return currentToken() !== asked;
}

channel.addEventListener("message", ({ data }) => {
  const token = currentToken();
  if (data?.ask && token) channel.postMessage({ token, to: data.ask });
  if (data?.to === question && data.token !== token) keep(data.token);
  if (data?.signOut) keep(null);
});
