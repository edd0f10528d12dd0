// Both generations of MCP's official client. They have no model.

export const model = undefined;

export function beginConversation(mcp) {
  return async (word) => JSON.stringify(await mcp.callTool({ name: "translate", arguments: { word } }));
}
