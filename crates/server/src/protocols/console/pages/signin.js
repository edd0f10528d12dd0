// The form for a token. It takes the place of the view, or lies over it if a token has expired.

import { Problem, h, keep, render, send } from "./common.js";

let problem = "";

export function signInForm(redraw) {
  const onsubmit = async (event) => {
    event.preventDefault();
    const token = event.target.elements.token.value.trim();
    try {
      await send("GET", "api/whoami", { headers: { Authorization: `Bearer ${token}` }, waitMs: 10_000 });
      problem = "";
      keep(token);
    } catch (error) {
      problem = error instanceof Problem ? error.message : "The node does not answer.";
      redraw();
    }
  };
  return h("form.signin", { onsubmit }, h("h1", "Sign in"), h("p.soft", "This cluster needs a token. Only this browser tab keeps it."),
    h("label", "Token", h("input", { type: "password", name: "token", autocomplete: "current-password", required: true })),
    problem && h("p.notice", { role: "alert" }, problem), h("button.first", "Sign in"));
}

const cover = document.createElement("dialog");
cover.ariaLabel = "Sign in";
// Without a token the view could not continue.
cover.oncancel = () => false;

/** Shows the form over the view, so that the user's input there stays. */
export function openSignIn() {
  const redraw = () => render(cover, signInForm(redraw));
  redraw();
  document.body.append(cover);
  if (!cover.open) cover.showModal();
}

export const closeSignIn = () => cover.close();
