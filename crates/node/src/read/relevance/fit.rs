//! How well texts and profiles fit a task: by exact names, by BM25, and by meaning.
//!
//! The weights were chosen on other tasks than those whose results `docs/guides/search.md` has.

use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;

use super::WEAK_BELOW;
use super::index::{Index, Profile, Term};
use super::texts::NAME_WEIGHT;
use super::words::{Side, plain_name, spaced, terms};
use crate::read::embeddings::TaskVector;
use crate::read::readers::pause;
use crate::read::view::Search;

/// BM25's usual parameters.
const K1: f32 = 1.2;
const B: f32 = 0.75;

/// Rarity counts so many further texts without the term. Otherwise no word of a tiny registry would be rare.
const IMAGINED_TEXTS: usize = 10;

/// The stems of words with which people ask. They are rare in descriptions, and yet say little.
#[rustfmt::skip]
const FILLERS: &[&str] = &[
    "abl", "also", "anyth", "get", "give", "hello", "help", "hey", "hi", "just", "know", "let", "like", "look", "need",
    "pleas", "provid", "show", "someon", "someth", "tell", "thank", "use", "want",
];
const FILLER_WEIGHT: f32 = 0.3;

/// What a skill gets for a word that only its agent has, as "GitHub" in "create a GitHub issue".
const AGENT_WEIGHT: f32 = 0.5;

/// A task of up to so many words has none to spare: "create a customer" is no task for `delete_customer`.
const SHORT_WORDS_MAX: u32 = 4;

/// These fillers count as words of a short task, because they tell reading from changing.
const VERBS: [&str; 2] = ["get", "show"];

/// These count beside a single other word, where they must be the verb: "look up a customer".
const LONE_VERBS: [&str; 3] = ["give", "look", "tell"];

/// With this and the next two, about a quarter of the tasks that no agent can do get a fit that is not weak.
const SATURATION: f32 = 0.5;

/// About seven parts to three. Their sum is above 1 because the similarity of a good match is far below it.
const MEANING_WEIGHT: f32 = 0.72;
const WORDS_WEIGHT: f32 = 0.34;

/// A text without a word of the task needs this similarity. With MiniLM, nine of ten unrelated texts have less.
const SIMILARITY_MIN: f32 = 0.09;

/// A result names so many skills.
const SKILLS_MAX: usize = 8;

/// A look at the clock costs more than a posting.
const PAUSE_EVERY: usize = 256;

/// In ten-thousandths. It is coarse enough that rounding hardly ever orders results differently at two nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fit(u32);

impl Fit {
    /// Above all that words and meaning reach.
    const EXACT: u32 = 20_000;
    const WEAK_MAX: u32 = WEAK_BELOW as u32 * 100 - 1;

    pub(super) fn relevance(self) -> u8 {
        if self.0 >= Self::EXACT { 100 } else { (self.0 / 100).clamp(1, 99) as u8 }
    }
}

/// What a text has of the task.
#[derive(Clone, Copy, Default)]
struct Hit {
    text: usize,
    bm25: f32,
    /// One bit for each of the task's first terms.
    terms: u64,
    /// Those of them that weigh as a word of a name does.
    strong_terms: u64,
    similarity: Option<f32>,
    exact: Option<Fit>,
}

pub(super) struct Fits<'i> {
    index: &'i Index,
    /// By audience.
    visible: Vec<bool>,
    /// For each text, its position in `hits`. The first hit is empty, and stands for all texts without one.
    positions: Vec<usize>,
    hits: Vec<Hit>,
    /// Of each term of the task.
    weights: Vec<f32>,
    /// The BM25 of a text that has what the task is about.
    full: f32,
    /// The words of a short task as bits of terms: with `GitHub` as one word, and as two.
    short_task: Option<[u64; 2]>,
    /// The best fit that half of a short task gives to a text, before it is made weak.
    best_half: u32,
    /// The caller sees texts, and none of them has a vector.
    pub(super) lacks_vectors: bool,
}

impl<'i> Fits<'i> {
    pub(super) async fn new(index: &'i Index, search: &Search, task: &str, vector: Option<&TaskVector>) -> Self {
        let (mut visible, mut texts, mut length) = (vec![false; index.audiences.rows.capacity()], 0, 0);
        for (number, audience) in &index.audiences.rows {
            if (search.federated || !audience.is_foreign) && search.filter().viewer.sees(&audience.example) {
                visible[number] = true;
                (texts, length) = (texts + audience.texts, length + audience.length);
            }
            pause().await;
        }
        let (positions, hits) = (vec![0; index.texts.rows.capacity()], vec![Hit::default()]);
        let mut fits = Self {
            index,
            visible,
            positions,
            hits,
            weights: Vec::new(),
            full: 0.0,
            short_task: None,
            best_half: 0,
            lacks_vectors: texts > 0,
        };
        fits.add_words(task, texts, length.max(1) as f32 / texts.max(1) as f32).await;
        fits.add_names(task.trim()).await;
        if let Some(vector) = vector {
            fits.add_meaning(vector).await;
        }
        if fits.short_task.is_some() {
            fits.best_half = fits.find_best_half().await;
        }
        fits
    }

    fn hit(&mut self, text: usize) -> &mut Hit {
        let position = &mut self.positions[text];
        if *position == 0 {
            *position = self.hits.len();
            self.hits.push(Hit { text, ..Hit::default() });
        }
        &mut self.hits[*position]
    }

    async fn visible_postings(&self, term: Term<'_>) -> Vec<(usize, f32)> {
        let mut found = Vec::new();
        // A term without postings still costs a look into each long text.
        pause().await;
        for (n, (text, count)) in self.index.postings(&term).enumerate() {
            if self.visible[self.index.texts.rows[text].audience] {
                found.push((text, count));
            }
            if n % PAUSE_EVERY == 0 {
                pause().await;
            }
        }
        found
    }

    async fn add_words(&mut self, task: &str, texts: usize, mean_length: f32) {
        let mut asked = BTreeMap::<String, f32>::new();
        terms(task, Side::Task).into_iter().for_each(|term| *asked.entry(term).or_default() += 1.0);
        self.short_task = short_task(task, &asked);
        for (term, times) in asked {
            let postings = self.visible_postings(Term::Word(&term)).await;
            let rarity = ((texts + IMAGINED_TEXTS + 1) as f32 / (postings.len() as f32 + 0.5)).ln();
            let weight = rarity * times.sqrt() * if FILLERS.contains(&term.as_str()) { FILLER_WEIGHT } else { 1.0 };
            let bit = 1_u64.checked_shl(self.weights.len() as u32).unwrap_or(0);
            self.weights.push(weight);
            for part in postings.chunks(PAUSE_EVERY) {
                for &(text, count) in part {
                    let length = self.index.texts.rows[text].length as f32 / mean_length;
                    let hit = self.hit(text);
                    hit.bm25 += weight * count * (K1 + 1.0) / (count + K1 * (1.0 - B + B * length));
                    hit.terms |= bit;
                    hit.strong_terms |= if count >= NAME_WEIGHT as f32 { bit } else { 0 };
                }
                pause().await;
            }
        }
        // No description has all details of a long task, so each term after the second is expected less.
        let mut weights = self.weights.clone();
        weights.sort_by(|a, b| b.total_cmp(a));
        self.full = weights.iter().enumerate().map(|(n, weight)| weight / n.max(1) as f32).sum();
    }

    /// The same spelling comes before another one, and then an agent before a skill.
    async fn add_names(&mut self, task: &str) {
        let plain = plain_name(task);
        for (term, level) in [(Term::PlainName(&plain), 0), (Term::Name(task), 2)] {
            for (text, _) in self.visible_postings(term).await {
                let is_agent = self.index.texts.rows[text].skill.is_none();
                self.hit(text).exact = Some(Fit(Fit::EXACT + level + u32::from(is_agent)));
                pause().await;
            }
        }
    }

    async fn add_meaning(&mut self, task: &TaskVector) {
        let index = self.index;
        for (number, text) in &index.texts.rows {
            let vector = text.vector.as_ref().filter(|_| self.visible[text.audience]);
            if let Some(similarity) = vector.and_then(|vector| task.similarity(vector)) {
                self.lacks_vectors = false;
                let similarity = similarity.beyond_chance();
                if similarity >= Some(SIMILARITY_MIN) || self.positions[number] != 0 {
                    self.hit(number).similarity = similarity;
                }
            }
            pause().await;
        }
    }

    /// Whether a text has at most half of a short task. A skill also has the words of its agent's name.
    fn lacks_half(&self, hit: &Hit, profile: &Profile) -> bool {
        let terms = hit.terms | self.hits[self.positions[profile.own_text]].strong_terms;
        let lacks = |words: u64| (words & terms).count_ones() * 2 <= words.count_ones();
        hit.exact.is_none() && self.short_task.is_some_and(|readings| readings.into_iter().all(lacks))
    }

    async fn find_best_half(&self) -> u32 {
        let (mut best, mut steps) = (0, 0);
        for hit in &self.hits[1..] {
            for &number in &self.index.texts.rows[hit.text].profiles {
                let profile = &self.index.profiles.rows[number];
                if hit.terms != 0 && self.lacks_half(hit, profile) {
                    best = best.max(self.plain_fit(hit, profile).0);
                }
                steps += 1;
                if steps % PAUSE_EVERY == 0 {
                    pause().await;
                }
            }
        }
        best
    }

    /// Half of a short task is weak whatever a model says, since one shared word makes short texts similar. So is a
    /// text without any of its words that fits no better. All these keep their order.
    fn fit(&self, hit: &Hit, profile: &Profile) -> Fit {
        let Fit(plain) = self.plain_fit(hit, profile);
        let is_lowered = self.best_half > Fit::WEAK_MAX && plain <= self.best_half && self.lacks_half(hit, profile);
        Fit(if is_lowered { plain * Fit::WEAK_MAX / self.best_half } else { plain })
    }

    fn plain_fit(&self, hit: &Hit, profile: &Profile) -> Fit {
        if let Some(exact) = hit.exact {
            return exact;
        }
        let (mut bm25, mut of_agent) = (hit.bm25, self.hits[self.positions[profile.own_text]].terms & !hit.terms);
        while of_agent != 0 {
            bm25 += AGENT_WEIGHT * self.weights[of_agent.trailing_zeros() as usize];
            of_agent &= of_agent - 1;
        }
        let share = if bm25 > 0.0 { bm25 / self.full } else { 0.0 };
        let words = share * share / (share * share + SATURATION);
        let mixed = hit.similarity.map_or(words, |meaning| MEANING_WEIGHT * meaning + WORDS_WEIGHT * words);
        // A model that cannot read the script must not bury a text that has the task word for word.
        let mixed = if hit.terms.count_ones() as usize == self.weights.len() { mixed.max(words) } else { mixed };
        Fit((mixed * 10_000.0) as u32 + 1)
    }

    /// The profiles that fit at all, each as well as its best text.
    pub(super) async fn profiles(&self) -> BinaryHeap<(Fit, usize)> {
        let (mut positions, mut found) = (vec![0; self.index.profiles.rows.capacity()], Vec::<(Fit, usize)>::new());
        let mut steps = 0;
        for hit in &self.hits[1..] {
            for &number in &self.index.texts.rows[hit.text].profiles {
                let fit = self.fit(hit, &self.index.profiles.rows[number]);
                match positions[number] {
                    0 => {
                        found.push((fit, number));
                        positions[number] = found.len();
                    }
                    after => found[after - 1].0 = fit.max(found[after - 1].0),
                }
                steps += 1;
                if steps % PAUSE_EVERY == 0 {
                    pause().await;
                }
            }
        }
        found.into()
    }

    /// The skills that fit, the best first. One that is far behind the best shares a word by chance.
    pub(super) fn skills(&self, profile: &Profile) -> Arc<[Box<str>]> {
        let hits = profile.skills.iter().map(|text| self.positions[*text]).filter(|position| *position != 0);
        let mut found: Vec<_> = hits.map(|at| (self.fit(&self.hits[at], profile), self.hits[at].text)).collect();
        found.sort_by_key(|(fit, _)| std::cmp::Reverse(*fit));
        let close = found.iter().take_while(|(fit, _)| fit.relevance() >= found[0].0.relevance() / 3);
        close.take(SKILLS_MAX).filter_map(|(_, text)| self.index.texts.rows[*text].skill.clone()).collect()
    }
}

fn short_task(task: &str, asked: &BTreeMap<String, f32>) -> Option<[u64; 2]> {
    if asked.len() > u64::BITS as usize {
        return None;
    }
    let readings = [task.to_lowercase(), spaced(task)].map(|reading| {
        let mut words = terms(&reading, Side::Task);
        // A number is an argument of the task.
        words.retain(|word| !word.bytes().all(|byte| byte.is_ascii_digit()));
        let counts = |word: &str| !FILLERS.contains(&word) || VERBS.contains(&word);
        let is_lone = words.iter().filter(|word| counts(word)).count() == 1;
        words.retain(|word| counts(word) || is_lone && LONE_VERBS.contains(&word.as_str()));
        asked.keys().enumerate().filter(|(_, term)| words.contains(term)).map(|(n, _)| 1_u64 << n).sum::<u64>()
    });
    (1..=SHORT_WORDS_MAX).contains(&readings[0].count_ones()).then_some(readings)
}
