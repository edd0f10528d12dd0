// The console: which view the page shows, and when it reads and draws.

import {
  NoAnswer, PARENTS, Problem, TITLES, alert, askTabs, beat, begin, closeSignIn, closeStream, connection, currentToken, drawing, early, follow, h, identify,
  identity, isCurrent, may, mayOperateCluster, openGoTo, openSignIn, openStream, pause, query, rail, readGroups, recent, render, signInForm, skip, stop, tick,
  trouble,
} from "./common.js";

/** Each view is the module of its name. */
const VIEWS = Object.keys({ ...TITLES, ...PARENTS });

/**
 * The views that have arrived. `load` reads what `draw` shows. `prepare` may begin with it, and `explain` reads more once all is drawn.
 * `state` is what the user has done in the view, and `limit` the rows of its table. `watch` returns the filters of its stream, and `every`
 * is the time after which it reads again without a change.
 * @type {Record<string, any>}
 */
const views = {};

/** A view stays for this long while the page reads the next one. */
const KEPT_MS = 300;
/** While a user types, the page waits for this long. */
const TYPING_MS = 120;
/** Events of this time are drawn together. */
const COLLECT_MS = 250;
const PAUSE_MS_MIN = 1000;
/** Busy clusters change all the time, so the page waits this many times as long as it has read. */
const PAUSES = 10;
/** One slow answer must not freeze a view that says "Live". */
const PAUSE_MS_MAX = 4000;
/** A dismissal causes no event, so a view that shows a service as down reads this often. */
const DOWN_MS = 2000;
const HIDDEN_MS_MAX = 10_000;
/** Half a frame. After drawing for this long, the page waits for a frame, which lays out all that is new. */
const DRAWING_MS = 8;

const main = document.getElementById("main");

/** What the page shows now. `of` names the view and its subject. */
let current = {};
let totals = {};
let needsToken, failure, loading, wasSilent, isLost;
/** Whether the node has been current ever since the view was read. */
let wasCurrent = true;
let startedAt = 0;
let tookMs = 0;
let navigatedAt = 0;
/** The view last scrolled into sight. */
let listed;
/** Timers. */
let next, settling, hiding;
/** The number of the last drawing, which ends those before it, and when it waits for a frame. */
let [drawn, until] = [0, 0];
/** Runs once all is drawn. */
let afterwards;

const nameOf = (params) => VIEWS.find((name) => name === params.get("view")) ?? "overview";
const subjectOf = (params) => ["view", "tenant", "name", "id"].map((name) => params.get(name)).join("\n");
const drawRail = () => render(document.getElementById("rail"), rail(nameOf(query()), totals, draw));

/** Returns a view, once it has arrived. */
async function arrive(name) {
  try {
    return (views[name] ??= (await import(`./${name}.js`)).default);
  } catch (error) {
    console.error(error);
    // Browsers may not ask for it again, so the page loads again.
    isLost = true;
    throw new NoAnswer();
  }
}

/** Reads what the URL names, and shows it. */
async function load() {
  clearTimeout(next);
  // The connection tries again.
  if (connection.silentSince) return draw();
  loading?.abort();
  const mine = (loading = new AbortController());
  const params = query();
  const name = nameOf(params);
  if (current.of !== subjectOf(params)) current = { of: subjectOf(params) };
  startedAt = performance.now();
  try {
    // The view arrives meanwhile.
    arrive(name).catch(() => {});
    if (!identity()) {
      await identify();
      arrive(name).then((view) => view.prepare?.()).catch(() => {});
    }
    if (!connection.status) await beat(beaten);
    const view = await arrive(name);
    // The user may have left.
    if (!connection.status || mine.signal.aborted) return;
    wasCurrent = isCurrent();
    current.state ??= { limit: 100, ...view.state?.() };
    const data = await view.load({ ...current, params, signal: mine.signal, redraw: draw, reload: load });
    // The browser has just parsed them.
    await pause();
    if (mine.signal.aborted) return;
    current.data = data;
    failure = null;
    needsToken = false;
    closeSignIn();
    const { state } = current;
    afterwards = () => {
      count().then(drawRail, () => {});
      view.explain?.({ state, data, signal: mine.signal }).catch(() => {});
    };
  } catch (error) {
    if (!mine.signal.aborted) await fail(error);
  } finally {
    if (loading === mine) {
      loading = null;
      tookMs = performance.now() - startedAt;
      const every = current.data?.down?.services?.length ? DOWN_MS : views[name]?.every;
      if (every && !document.hidden && !current.state?.isPaused) next = setTimeout(load, Math.max(every, restMs()));
      draw("seen");
    }
  }
}

/** How long the page spares the node after a read. */
const restMs = () => Math.min(tookMs * PAUSES, PAUSE_MS_MAX);

/** Reads again soon, after a change. */
function changed() {
  if (current.state?.isPaused || document.hidden) return;
  clearTimeout(next);
  next = setTimeout(load, Math.max(COLLECT_MS, startedAt + Math.max(PAUSE_MS_MIN, tookMs + restMs()) - performance.now()));
}

async function fail(error) {
  if (error instanceof NoAnswer) return beat(beaten);
  if (!(error instanceof Problem) || error.status !== 401) return void (failure = error);
  if (await askTabs()) return;
  const isFirst = !needsToken;
  needsToken = true;
  closeStream();
  if (current.data !== undefined) return openSignIn();
  draw();
  if (isFirst) main.querySelector("input").focus();
}

/** After each answer of the node, or none. */
async function beaten(error) {
  if (isLost && !error) setTimeout(() => location.reload(), PAUSE_MS_MIN);
  if (error instanceof Problem && error.status === 401 && !needsToken) await fail(error);
  const isBack = !error && !loading && !needsToken && (wasSilent || (isCurrent() && !wasCurrent) || current.data === undefined);
  wasSilent = connection.silentSince !== null;
  wasCurrent &&= isCurrent();
  if (isBack) load().then(watch);
  else refresh();
}

/** Starts the stream of the view. */
async function watch() {
  // Without the view, `load` fails too.
  await arrive(nameOf(query())).catch(() => {});
  const params = query();
  const filters = views[nameOf(params)]?.watch?.(params);
  if (!filters || document.hidden || needsToken) return closeStream();
  openStream({ filters, changed, from: () => `${connection.epoch}-${connection.status?.revision ?? 0}`, polls: (polls) => (connection.polls = polls) });
}

/** Counts what the rail names. */
async function count() {
  // What the view has read is newer, and the two must agree.
  const shown = views[nameOf(query())]?.counted?.(current.data ?? {}) ?? {};
  const [services, alerts, clusters, down] = await Promise.all([
    recent("api/groups", { limit: 1, sort: "name" }), may("operate") && (shown.alerts ?? recent("api/alerts")), mayOperateCluster() && recent("api/federation"),
    shown.down ?? recent("api/down"),
  ]);
  const dead = down.services?.map(({ name }) => name) ?? [];
  const all = shown.services ?? (services.groups && services.total_count + dead.length - (await readGroups(dead, [])).size);
  const problems = down instanceof Problem || alerts instanceof Problem ? undefined : dead.length + (alerts.problems_total ?? 0);
  totals = { services: all, nodes: connection.status?.members.length, alerts: problems, clusters: clusters?.peers?.length };
}

/** Ages and leases move on between two answers. An unfinished drawing must not begin again. */
const refresh = () => document.hidden || drawing.isUnfinished || draw("seen");

/** `what` is that of `drawing`. */
function draw(what = "all") {
  const mine = (drawn += 1);
  begin(what);
  const begun = tick();
  if (what !== "rest") until = begun + DRAWING_MS;
  const params = query();
  const name = nameOf(params);
  const view = views[name];
  const isNew = current.of !== subjectOf(params) || current.data === undefined;
  const asks = needsToken && current.data === undefined;
  // Before all changes, because tables ask the browser where they are.
  const content = asks ? signInForm(draw)
    : isNew ? name !== "overview" && h("div.head", h("h1", TITLES[name] ?? params.get(name === "service" ? "name" : "id")))
      : view.draw({ ...current, params, signal: AbortSignal.abort(), redraw: draw, reload: load });
  if (what !== "rest") drawRail();
  // On small screens, the views' list scrolls sideways. The first answer completes it.
  if (connection.status && listed !== name) {
    requestAnimationFrame(() => document.querySelector("#rail [aria-current]")?.scrollIntoView({ block: "nearest" }));
    listed = name;
  }
  if (isNew && (settling || loading) && !needsToken && performance.now() - navigatedAt < KEPT_MS) return;
  render(main, !needsToken && alert(), failure && h("div", { key: "failure", role: "alert" }, failure instanceof Problem ? trouble(failure) : h("p.notice", String(failure))),
    h(connection.silentSince ? "div.view.old" : "div.view", { key: asks ? "sign in" : subjectOf(params) }, content));
  document.title = [main.querySelector("h1")?.textContent, "Rollcall"].filter(Boolean).join(" · ");
  const goOn = () => mine === drawn && draw("rest");
  if (!drawing.isUnfinished) {
    afterwards?.();
    afterwards = null;
  } else if (performance.now() < until) pause().then(goOn);
  else requestAnimationFrame(() => setTimeout(() => ((until = performance.now() + DRAWING_MS), goOn())));
}

/** Shows what the URL names now. `isSame` says that only a filter has changed. */
function navigate(isSame) {
  clearTimeout(settling);
  early.clear();
  if (current.state) current.state.limit = 100;
  settling = setTimeout(() => ((settling = 0), load(), watch()), isSame ? TYPING_MS : 0);
  navigatedAt = performance.now();
  setTimeout(refresh, KEPT_MS);
  if (!isSame) {
    scrollTo(0, 0);
    main.focus({ preventScroll: true });
  }
  draw();
}

addEventListener("navigate", ({ detail }) => navigate(detail.replace));
addEventListener("popstate", () => navigate(true));
addEventListener("redraw", () => draw());
addEventListener("changed", load);
addEventListener("identity", () => {
  if (!currentToken()) current = {};
  load().then(watch);
});
addEventListener("click", follow);
addEventListener("keydown", (event) => {
  if (event.key.toLowerCase() !== "k" || !(event.ctrlKey || event.metaKey) || event.altKey || event.shiftKey || needsToken) return;
  event.preventDefault();
  openGoTo();
});
document.addEventListener("visibilitychange", () => {
  clearTimeout(hiding);
  if (document.hidden) hiding = setTimeout(() => (closeStream(), stop(), clearTimeout(next)), HIDDEN_MS_MAX);
  else beat(beaten).then(load).then(watch);
});
skip();

setInterval(refresh, 1000);
addEventListener("beforeprint", () => draw("print"));
main.replaceChildren();

await load();
watch();
// The other views arrive before the user wants them.
await new Promise((done) => setTimeout(done, PAUSE_MS_MIN));
for (const name of VIEWS) await import(`./${name}.js`).catch(() => {});
