// biome-ignore lint/suspicious/noRedundantUseStrict: mdBook loads this file as a classic script, not as a module.
"use strict";

// A browser chooses the source of a <picture> by the system's theme. This makes it choose by the site's theme.
(function pictures() {
  const root = document.documentElement;
  const themed = [...document.querySelectorAll("source")].filter(({ media }) => media.includes("prefers-color-scheme"));
  const sources = new Map(themed.map((source) => [source, source.media]));
  const follow = () => {
    const scheme = getComputedStyle(root).colorScheme;
    for (const [source, media] of sources) source.media = media.includes(scheme) ? "all" : "not all";
  };
  new MutationObserver(follow).observe(root, { attributeFilter: ["class"] });
  follow();
})();

// Ranks the sections of the pages by BM25, in place of mdBook's ranking. That one treats all pages alike, puts a heading with one of
// the words above a text with all of them, and does not find `ttl` in `max_ttl_ms`.
(function search() {
  // mdBook's own scripts keep `elasticlunr` and `search` in the window.
  const mdbook = /** @type {any} */ (window);
  const { elasticlunr } = mdbook;

  // The first pattern that matches the path of a page gives its weight. That of the other pages is 1.
  /** @type {[RegExp, number][]} */
  const WEIGHTS = [
    [/^(docs\/(internals\/|ARCHITECTURE|README)|CONTRIBUTING)/, 0.55],
    [/^docs\/(reference\/|protocols\/|API|BENCHMARKS)|^CHANGELOG|^sdk\/[^/]+\/docs\//, 0.85],
  ];
  // Other spellings and words for the same thing, in the pages and in what people type.
  /** @type {[RegExp, string][]} */
  const SPELLINGS = [
    [/\bdata ?cent(er|re)/g, "data centre"],
    [/\bhealthcheck/g, "health check"],
    [/\bloadbalanc/g, "load balanc"],
    [/\bback(ing)? up\b/g, "backup"],
    [/\btime.to.live\b/g, "ttl"],
    [/\bunregister/g, "deregister"],
    [/\b(disappear|vanish)\w*/g, "gone"],
    [/\b(die[sd]?|crash\w*)\b/g, "fail"],
    [/\b(roll(ing)? back|go(ing)? back|downgrad\w*)\b/g, "rollback"],
    [/\b(change log|(release|upgrade) notes)\b/g, "changelog"],
    [/\bk8s\b/g, "kubernetes"],
    [/\bssl\b/g, "tls"],
    [/\bcert(s?)\b/g, "certificate$1"],
    [/\b(mac|os ?x)\b/g, "macos"],
    [/\bgolang\b/g, "go"],
    [/\bverbose (?=log)/g, "debug "],
    [/\blicenc/g, "licens"],
  ];

  const stems = new Map();
  const stem = (word) => stems.get(word) ?? stems.set(word, elasticlunr.stemmer(word)).get(word);
  const respell = (text) => SPELLINGS.reduce((text, [typed, spelt]) => text.replace(typed, spelt), text.toLowerCase());
  // The usual stop words, with more words of questions, and without the command `get`.
  const tells = (word) =>
    word === "get" || (elasticlunr.stopWordFilter(word) && !/^(much|many|use|using|need|want|happens?)$/.test(word));
  const words = (text) =>
    respell(text)
      .match(/\d+(\.\d+)+|[a-z0-9]+/g)
      ?.filter(tells) ?? [];
  // With a space around each word, both a word and a phrase are found as a part of the text.
  const spaced = (text) => ` ${words(text).map(stem).join("  ")} `;
  const count = (text, part) => text.split(part).length - 1;

  let sections, vocabulary;
  function read(docs) {
    const pages = mdbook.search.doc_urls.map((url) => url.split("#")[0]);
    sections = Object.entries(docs).map(([ref, doc]) => {
      const weight = WEIGHTS.find(([pattern]) => pattern.test(pages[ref]))?.[1] ?? 1;
      // The first heading of a page often repeats its title in the sidebar.
      doc.breadcrumbs = [...new Set(doc.breadcrumbs.split(" » "))].join(" » ");
      const [title, trail, body] = [doc.title, doc.breadcrumbs, doc.body].map(spaced);
      return { ref, doc, title, trail, body, weight, opensPage: pages[ref] !== pages[Number(ref) - 1] };
    });
    vocabulary = [...stems.keys()];
  }

  // The reader may still be typing, so a word that the manual does not have stands for one that begins with it.
  const complete = (word) =>
    vocabulary.find((known) => stem(known) === stem(word)) ??
    vocabulary.find((known) => known.startsWith(word)) ??
    word;

  // Returns what to look for, and how much each part counts: the words, and each pair of neighbours.
  function parts(query) {
    const typed = words(query).map(complete);
    const pairs = typed.slice(1).map((word, at) => [spaced(`${typed[at]} ${word}`), 0.4]);
    return [...typed.map((word) => [spaced(word), 1]), ...pairs];
  }

  elasticlunr.Index.prototype.search = function (query) {
    if (!sections) read(this.documentStore.docs);
    const usual = sections.reduce((sum, { body }) => sum + body.length, 0) / sections.length;
    const results = sections.map(({ ref, doc }) => ({ ref, doc, score: 0 }));
    for (const [part, share] of parts(query)) {
      const counts = sections.map(
        ({ title, trail, body, opensPage }) =>
          count(body, part) / (0.5 + (0.5 * body.length) / usual) +
          3 * title.includes(part) +
          (opensPage ? 12 : 3) * trail.includes(part),
      );
      const rarity = Math.log(1 + sections.length / (1 + counts.filter(Boolean).length));
      for (const [at, n] of counts.entries())
        results[at].score += (sections[at].weight * share * rarity * n) / (n + 1.5);
    }
    return results.filter(({ score }) => score > 0).sort((a, b) => b.score - a.score);
  };

  // On the page of a result, mdBook has marked all that was typed: after "how do I", also each letter i.
  for (const mark of document.querySelectorAll("mark"))
    if (!tells(mark.textContent.toLowerCase())) mark.replaceWith(mark.textContent);
})();
