// Rule 18: which instances may take the calls for a search result.

import type { Instance, Match } from "./types.js";

/** These are in the form that `transport` returns. */
const NO_TRANSPORT = "[null,null]";
const USUAL_TRANSPORTS = ['["streamable-http",null]', '[null,"JSONRPC"]'];

/** For a directory by task, which follows its provider through deploys and rollbacks. */
export function servesTask(instance: Instance, match: Match): boolean {
  if (provider(instance) !== provider(match) || !speakAlike(instance, match)) return false;
  const has = skills(instance);
  const [matchedSkill] = match.matched_skills ?? [];
  if (matchedSkill !== undefined) return has.has(matchedSkill);
  // A name alone does not say that another program with skills is the same agent.
  const hasSameDescription = description(instance) === description(match);
  const known = [...skills(match).keys()];
  if (known.length === 0) return !!match.owner || has.size === 0 || hasSameDescription;
  const kept = known.filter((name) => has.has(name));
  return 2 * kept.length >= known.length || (hasSameDescription && description(match) !== undefined);
}

/** For a result that the program chose. It has approved only this release, with these texts. */
export function isReplica(instance: Instance, result: Instance): boolean {
  const isItself = instance.id === result.id;
  const has = skills(instance);
  return (
    provider(instance) === provider(result) &&
    transport(instance) === transport(result) &&
    (isItself || (instance.version === result.version && description(instance) === description(result))) &&
    [...skills(result)].every(([name, text]) => has.has(name) && (isItself || has.get(name) === text))
  );
}

/** Looks at no tool, so that a reported load stays cheap. Equal tools are one object in a directory. */
export function hasSameTraits(one: Instance, other: Instance | undefined): boolean {
  const traits = (each: Instance): string =>
    JSON.stringify([provider(each), transport(each), description(each), each.type, each.version]);
  return one.capabilities === other?.capabilities && traits(one) === traits(other);
}

function provider({ name, owner, public_key, origin, protocol }: Instance): string {
  return JSON.stringify([name, owner, public_key, origin, protocol]);
}

function transport({ metadata }: Instance): string {
  return JSON.stringify([metadata["mcp.transport"], metadata["a2a.binding"]]);
}

/** A provider may just have begun to name its transport. A plain service beside an MCP server has another type. */
function speakAlike(one: Instance, other: Instance): boolean {
  const transports = [transport(one), transport(other)];
  if (transports[0] === transports[1]) return true;
  const isUsual = transports.some((each) => USUAL_TRANSPORTS.includes(each));
  return one.type === other.type && transports.includes(NO_TRANSPORT) && isUsual;
}

function description({ metadata }: Instance): string | undefined {
  return JSON.stringify(metadata.description);
}

/** The description of each skill, by its name. */
function skills({ capabilities }: Instance): Map<string, string | undefined> {
  return new Map(
    capabilities.map((each) =>
      typeof each === "string" ? [each, undefined] : [each.capability_name, each.description],
    ),
  );
}
