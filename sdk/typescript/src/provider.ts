// Rule 18: which instances may take the calls for a search result.

import type { Instance, Match } from "./types.js";

/** For a directory by task, which follows its provider through deploys and rollbacks. */
export function servesTask(instance: Instance, match: Match): boolean {
  if (provider(instance) !== provider(match)) return false;
  const [has, needs] = [skills(instance), skills(match)];
  // A name alone does not say that another program with skills is the same agent.
  if (needs.size === 0) return !!match.owner || has.size === 0 || description(instance) === description(match);
  if ([...needs.keys()].every((name) => has.has(name))) return true;
  const [best] = match.matched_skills ?? [];
  return (
    instance.version !== match.version && !!best && has.has(best) && [...has.keys()].every((name) => needs.has(name))
  );
}

/** For a result that the program chose. It has approved only this release, with these texts. */
export function isReplica(instance: Instance, result: Instance): boolean {
  const isItself = instance.id === result.id;
  const has = skills(instance);
  return (
    provider(instance) === provider(result) &&
    (isItself || (instance.version === result.version && description(instance) === description(result))) &&
    [...skills(result)].every(([name, text]) => has.has(name) && (isItself || has.get(name) === text))
  );
}

function provider({ name, owner, public_key, origin, protocol, metadata }: Instance): string {
  const transport = [protocol, metadata["mcp.transport"], metadata["a2a.binding"]];
  return JSON.stringify([name, owner, public_key, origin, ...transport]);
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
