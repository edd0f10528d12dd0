// Rule 21: all that a directory knows of A2A, in its versions 1.0 and 0.3.

import { createHash } from "node:crypto";
import { unescape as unescapeUrl } from "node:querystring";
import type { Answer, CallRequest, Overhearer, Route } from "./exchange.js";
import { asObject, type JsonObject, JsonScanner, parseObject } from "./json.js";
import { type Outline, outline } from "./outline.js";
import { Recent } from "./recent.js";
import { prefixesOf, prefixOf } from "./routes.js";
import type { Instance } from "./types.js";

/** Each turn of a conversation may have a task of its own. These take about 10 MB. */
const IDS_MAX = 50_000;

/** A node accepts no card of half this size. */
const CARD_BYTES_MAX = 2 ** 20;

const WELL_KNOWN_CARD = /^\/\.well-known\/agent(-card)?\.json$/;
const CARD_PATH = /(card|card\.json|\/agent\.json)$/i;
const CARD_METHOD = /^(GetExtendedAgentCard|agent\/getAuthenticatedExtendedCard)$/;
const MESSAGE_PATH = /\/message(:|%3A)(send|stream)$/i;
const MESSAGE_METHOD = /^(Send(Streaming)?Message|message\/(send|stream))$/;
const TASK_PATH = /\/tasks(?:\/([^/]+?)(?:(?::|%3A)(?:cancel|subscribe))?(?:\/pushNotificationConfigs.*)?)?$/i;
const TASK_METHOD = /^(tasks\/|(Get|Cancel|SubscribeTo|List|Create|Delete)Task)/;

/** Where a response names its task or context. An `id` at the top is the task's only without JSON-RPC. */
const ID_PATH = /^(?:result\.)?(?:(?:task|message|msg|(?:status|artifact)_?update)\.)?(id|task_?id|context_?id)$/i;

const LOCAL_HOST = /^(localhost|.*\.localhost|127\.[\d.]+|0\.0\.0\.0|\[::1?\])$/;

/** A context and its tasks share one, so they move together. */
interface Conversation {
  /** One for each agent, with the latest last: a program may pass one agent's context on to another. */
  replicas: Outline[];
}

/** What a request is about. */
interface Subject {
  isMessage: boolean;
  isJsonRpc: boolean;
  taskKey: string | undefined;
  contextKey: string | undefined;
}

export class A2a {
  readonly #conversations = new Recent<Conversation>(IDS_MAX);
  /** The instance whose card had each URL. A client keeps that URL after the instance has left. */
  readonly #interfaces = new Recent<Outline>();
  readonly #instances: ReadonlyMap<string, Instance>;

  constructor(instances: ReadonlyMap<string, Instance>) {
    this.#instances = instances;
  }

  /** The route of a request to an interface of a card. Other programs may use the other paths of `localhost`. */
  findInterface(url: URL): Route | undefined {
    const hasA2aPath = [MESSAGE_PATH, TASK_PATH, CARD_PATH].some((pattern) => pattern.test(url.pathname));
    for (const prefix of hasA2aPath ? prefixesOf(url) : [prefixOf(url)]) {
      const named = this.#interfaces.get(prefix);
      if (named) return { named, at: (instance) => new URL(new URL(instance.url).origin + url.pathname + url.search) };
    }
    return undefined;
  }

  /** Returns the route as it is for a request of another protocol. */
  refine(request: CallRequest, route: Route): Route {
    const { method, url, json } = request;
    const overhearCard = (answer: Answer): Overhearer => this.#overhearCard(answer);
    if (method === "GET" && WELL_KNOWN_CARD.test(url.pathname) && !route.named)
      return { ...nearestCard(url), overhear: overhearCard };
    const subject = subjectOf(request);
    if (subject) return this.#routeConversation(request, subject, route);
    const isCard = method === "GET" ? CARD_PATH.test(url.pathname) : CARD_METHOD.test(String(json.method));
    return isCard ? { ...route, overhear: overhearCard } : route;
  }

  #routeConversation({ headers }: CallRequest, subject: Subject, route: Route): Route {
    const { isMessage, isJsonRpc, taskKey = "", contextKey = "" } = subject;
    const known = this.#conversations.get(taskKey) ?? this.#conversations.get(contextKey);
    // Any service may have a path `/tasks`.
    if (!known && !isMessage && !isJsonRpc && !headers["a2a-version"]) return route;
    const conversation = known ?? { replicas: [] };
    // The client may invent a context. But only an answer shows which replica has a task.
    if (isMessage && contextKey) this.#conversations.set(contextKey, conversation);
    const settle = (instance: Outline): void => {
      const ofOtherAgents = conversation.replicas.filter(({ name }) => name !== instance.name);
      conversation.replicas = [...ofOtherAgents, outline(instance)];
    };
    const noteId = (instance: Outline, path: string, id: string): void => {
      const name = isJsonRpc && path === "id" ? undefined : ID_PATH.exec(path)?.[1];
      const key = name && keyOf(/^context/i.test(name) ? "context" : "task", id);
      if (!key) return;
      this.#conversations.set(key, conversation);
      settle(instance);
    };
    // An unknown task may be one that another process has begun at the instance whose URL the request has.
    const isForAnyReplica = isMessage && !taskKey;
    return {
      ...route,
      spreads: isForAnyReplica || !!known,
      preferred: () => this.#replicaOf(conversation, route.named?.name),
      // A concurrent message of the same context must not choose another replica while this one connects.
      onChosen: (instance) => isForAnyReplica && (this.#replicaOf(conversation, instance.name) ?? settle(instance)),
      onSent: (instance) => isForAnyReplica && settle(instance),
      overhear: ({ instance, status }) => {
        const scanner = new JsonScanner({ onText: (path, id) => status < 300 && noteId(instance, path, id) });
        return {
          onChunk: (chunk) => {
            scanner.scan(chunk);
            return chunk;
          },
        };
      },
    };
  }

  /** The workers of a server have one URL, so any of them stands for the others. */
  #replicaOf({ replicas }: Conversation, agent: string | undefined): Instance | undefined {
    const replica = agent === undefined ? replicas.at(-1) : replicas.find(({ name }) => name === agent);
    if (!replica) return undefined;
    return this.#instances.get(replica.id) ?? [...this.#instances.values()].find(({ url }) => url === replica.url);
  }

  #overhearCard({ instance, url }: Answer): Overhearer {
    const chunks: Buffer[] = [];
    let bytes = 0;
    return {
      onChunk: (chunk) => {
        bytes += chunk.length;
        if (bytes <= CARD_BYTES_MAX) chunks.push(chunk);
        return chunk;
      },
      onEnd: () => {
        const body = parseObject(Buffer.concat(chunks));
        const interfaces = httpInterfaces(asObject(body.result ?? body));
        for (const named of interfaces) {
          // If the card has the instance's port too, this one belongs to a second server.
          const hasOwnPort = interfaces.some(({ hostname, port }) => hostname === named.hostname && port === url.port);
          const isBeside = named.port !== url.port && hasOwnPort;
          const isOwn = named.origin === url.origin || (LOCAL_HOST.test(named.hostname) && !isBeside);
          if (isOwn) this.#interfaces.set(prefixOf(named), outline(instance));
        }
        return undefined;
      },
    };
  }
}

/** The card nearest to the instance's URL counts, because the one at the root may be another agent's. */
function nearestCard({ pathname }: URL): Route {
  const cardIn = (base: URL): URL => new URL(prefixOf(base) + pathname);
  return {
    at: (instance) => cardIn(new URL(instance.url)),
    ifNotFound: (tried) => (WELL_KNOWN_CARD.test(tried.pathname) ? undefined : cardIn(new URL("../..", tried))),
  };
}

function httpInterfaces(card: JsonObject): URL[] {
  const main = Array.isArray(card.skills) ? { url: card.url, transport: card.preferredTransport } : undefined;
  return [main, card.supportedInterfaces, card.additionalInterfaces]
    .flat()
    .map(asObject)
    .filter(({ protocolBinding, transport }) => !/grpc/i.test(String(protocolBinding ?? transport)))
    .flatMap(({ url }) => (typeof url === "string" ? (URL.parse(url) ?? []) : []));
}

function subjectOf({ url, json }: CallRequest): Subject | undefined {
  const isJsonRpc = json.jsonrpc === "2.0";
  const params = isJsonRpc ? asObject(json.params) : json;
  if (isJsonRpc ? MESSAGE_METHOD.test(String(json.method)) : MESSAGE_PATH.test(url.pathname)) {
    const message = asObject(params.message ?? params.request);
    return { isMessage: true, isJsonRpc, ...keysIn(message) };
  }
  if (isJsonRpc) {
    const keys = keysIn({ ...params, taskId: params.taskId ?? params.task_id ?? params.id });
    return TASK_METHOD.test(String(json.method)) ? { isMessage: false, isJsonRpc, ...keys } : undefined;
  }
  const taskPath = TASK_PATH.exec(url.pathname);
  if (!taskPath) return undefined;
  const keys = keysIn({ ...Object.fromEntries(url.searchParams), taskId: unescapeUrl(taskPath[1] ?? "") });
  return { isMessage: false, isJsonRpc, ...keys };
}

function keysIn(named: JsonObject): Pick<Subject, "taskKey" | "contextKey"> {
  return {
    taskKey: keyOf("task", named.taskId ?? named.task_id),
    contextKey: keyOf("context", named.contextId ?? named.context_id),
  };
}

/** A digest, so that an entry has the same size for every id. */
function keyOf(kind: "task" | "context", id: unknown): string | undefined {
  return typeof id === "string" && id ? createHash("sha256").update(`${kind} ${id}`).digest("base64") : undefined;
}
