// `consul` or `eureka-js-client`. The manual's block for each gives `stayRegistered` and `followWeb`.
import { inTurn, loadBlock, role, serveCaller, serveReplica } from "./program.mjs";

const { followWeb, stayRegistered } = await loadBlock();
if (role === "replica") {
  await serveReplica(stayRegistered);
} else {
  serveCaller(inTurn(followWeb({ shouldUseDelta: process.env.LOOKUPS === "delta" })));
}
