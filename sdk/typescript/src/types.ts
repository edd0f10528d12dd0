// The JSON of the HTTP API, with its own names. `docs/reference/instances.md` explains each field.

export type Status = "active" | "degraded" | "maintenance" | "error" | "offline";
export type Kind = "agent" | "tool" | "service" | "api" | "device" | "node" | "gateway" | "validator";
export type Protocol = "http" | "https" | "ws" | "klp" | "grpc" | "mqtt";
export type Visibility = "private" | "internal" | "restricted" | "public";
export type Metadata = Record<string, unknown>;

/** Something that an instance can do. */
export interface Skill {
  capability_name: string;
  description?: string;
  [member: string]: unknown;
}

/** A tool as an MCP server lists it. */
export interface McpTool {
  name: string;
  description?: string | undefined;
  inputSchema: object;
}

/** How an MCP server introduces itself. */
export interface McpServerInfo {
  name: string;
  title?: string | undefined;
  version?: string | undefined;
  description?: string | undefined;
}

/** What a program registers. */
export interface Description {
  name: string;
  url: string;
  /** By default a random one. Two processes must never have the same id. */
  id?: string;
  type?: Kind;
  version?: string;
  tags?: string[];
  protocol?: Protocol;
  owner?: string;
  visibility?: Visibility;
  capabilities?: (string | Skill | McpTool)[];
  consumed_events?: string[];
  produced_events?: string[];
  /** A search by task also reads `description`. */
  metadata?: Metadata;
  locality?: { region?: string; zone?: string; latitude?: number; longitude?: number };
  weight?: number;
  status?: Status;
  /** How long the instance stays registered after its last heartbeat. By default 10 s. */
  ttl_ms?: number;
  reap_after_ms?: number;
  /** Health checks that the nodes run, such as `[{ path: "/health" }]`. */
  checks?: Record<string, unknown>[];
  endpoints?: Record<string, unknown>[];
  auth?: Record<string, unknown>;
}

/** A description with what an MCP server or an A2A agent says about itself. The other fields come before that. */
export interface AgentDescription extends Description {
  /** The tools of an MCP server: the result of a client's `listTools()`, or its list. */
  tools?: readonly McpTool[] | { tools: readonly McpTool[] } | undefined;
  /** With `tools`: the first argument of `new McpServer`, or the result of a client's `getServerVersion()`. */
  serverInfo?: McpServerInfo | undefined;
  /** With `tools`: the server's instructions. They describe a server whose `serverInfo` has no description. */
  instructions?: string | undefined;
  /** The card of an A2A agent, as an object or as the JSON text that the agent serves. */
  card?: object | string | undefined;
}

type Always = "id" | "type" | "tags" | "protocol" | "visibility" | "metadata" | "weight" | "status" | "ttl_ms";

/** An instance as the registry has it. */
export interface Instance extends Omit<Description, Always | "capabilities">, Required<Pick<Description, Always>> {
  capabilities: (string | Skill)[];
  tenant: string;
  lease: { id: number; ttl_ms: number; expires_in_ms: number };
  revision: number;
  registered_at: string;
  /** Only the protection from a mass expiry keeps the instance registered. */
  suspect?: boolean;
  public_key?: string;
  origin?: string;
}

/** A result of a search by task. */
export interface Match extends Instance {
  /** How well the instance fits, from 1 to 100. */
  score: number;
  /** The instance may not be able to do the task. */
  weak?: boolean;
  matched_skills?: string[];
}
