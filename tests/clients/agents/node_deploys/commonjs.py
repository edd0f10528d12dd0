"""The packed SDK in a project that uses CommonJS."""

from harness.processes import Launch, reserve_port
from harness.verdict import Verdict

from agents.stage import Stage

from .deploy import modules, node, program, run_to_success

_TYPED_PROGRAM = """
import { Client as McpClient } from "@modelcontextprotocol/sdk/client/index.js";
import { Client, RefusedError } from "rollcall-client";

export async function register(self: McpClient): Promise<string | undefined> {
  const server = { serverInfo: self.getServerVersion(), instructions: self.getInstructions() };
  try {
    await new Client().register({ name: "web", url: "http://web", ...server, tools: await self.listTools() });
  } catch (error) {
    if (error instanceof RefusedError) return error.code;
  }
}

// @ts-expect-error: without types, this would compile.
export const wrong = (): Client => new Client({ timeoutMs: "1" });
"""


def jest(stage: Stage, _verdict: Verdict) -> None:
    """Jest has no settings, and must end by itself."""
    stage.write("package.json", "{}")
    node(stage, "sdk.test.js", program("sdk.test.cjs"))
    command = [str(modules() / ".bin/jest"), "--cacheDirectory", "jest-cache"]
    run_to_success(stage, "jest", Launch(command, {"PORT": str(reserve_port())}))


def types(stage: Stage, _verdict: Verdict) -> None:
    """Both forms have types, which take what MCP's client returns."""
    files = ["program.cts", "program.mts"]
    for name in files:
        node(stage, name, _TYPED_PROGRAM)
    options = ["--strict", "--skipLibCheck", "--noEmit", "--module", "node16"]
    run_to_success(stage, "tsc", Launch([modules() / ".bin/tsc", *options, *files]))
