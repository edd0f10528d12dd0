// Runs first. The page has the chosen colours from the start, and loads again if a part of it did not arrive.
document.documentElement.dataset.theme = localStorage.getItem("rollcall theme") ?? "system";
addEventListener("error", ({ target }) => target !== window && setTimeout(() => location.reload(), 1000), true);

// The node answers the console's first requests while the modules arrive. `send` takes the answers.
if ("asks" in document.currentScript.dataset) {
  const early = (window.early = new Map());
  const { search } = location;
  const params = new URLSearchParams(search);
  // In a task of its own: browsers open the tab's storage slowly.
  const headers = new Promise((done) => setTimeout(done)).then(() => {
    const token = sessionStorage.getItem(`rollcall ${location.pathname}`);
    return Object.entries({ Authorization: token && `Bearer ${token}`, "X-Tenant-ID": params.get("tenant") }).filter(([, value]) => value);
  });
  const ask = (path) => {
    const answer = headers.then((headers) => fetch(path, { headers, signal: AbortSignal.timeout(10_000) }));
    answer.catch(() => {});
    early.set(path, answer);
    return answer;
  };
  // The event stream goes on from the status, so no data may be older.
  Promise.all(["api/whoami", "api/cluster/status"].map(ask)).then((answers) => {
    // The user may have left this tenant.
    if (search !== location.search || params.has("view") || !answers.every(({ ok }) => ok)) return;
    // As the overview names them.
    const groups = ["sort=name&limit=24", "status=error%2Cdegraded%2Coffline&limit=20", "suspect=true&limit=20"];
    ["api/down", ...groups.map((query) => `api/groups?${query}`), "api/changes?limit=6", "api/changes/minutes"].forEach(ask);
  }, () => {});
}
