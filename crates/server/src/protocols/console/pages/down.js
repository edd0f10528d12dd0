// Services that have served, and have no instance that works.

import { address, ask, button, clip, h, may, part, path, write } from "./common.js";

export const readDown = (params, signal) => part("api/down", params, signal);

/** "Its last instance at 10.0.0.7:9000 crashed: exit code 1". */
export const downCause = ({ url, detail }) => `Its last instance at ${address(url)} ${clip(detail, 400)}`;

/** The button, if the user may press it. */
export const dismissal = ({ name }) => may("operate", [name]) && button("Dismiss", () => ask({
  title: `Dismiss ${name}`, action: "Dismiss",
  text: () => h("p", `${name} no longer counts as down, for all operators, and all its alerts end, also those of its instances. If it serves and fails again, it is down again.`),
  run: async () => ((await write("DELETE", path`api/down/${name}`)).dismissed ? `${name} was dismissed.` : `${name} was no longer down.`),
}), `Dismiss ${name}`);
