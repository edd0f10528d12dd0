//! Splits texts of any script into the terms that the index compares.

use frostem::{Algorithm, Stemmer};
use icu_properties::props::{DefaultIgnorableCodePoint, Script};
use icu_properties::{CodePointMapData, CodePointSetData};
use unicase::UniCase;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;
use unicode_segmentation::UnicodeSegmentation;

/// Words that say nothing about an agent: common English words, the parts of contractions such as "don't", and words
/// that nearly all agents have. Sorted.
#[rustfmt::skip]
const STOP_WORDS: &[&str] = &[
    "a", "about", "above", "after", "again", "against", "agent", "agents", "all", "am", "an", "and", "any", "are",
    "aren", "as", "at", "be", "because", "been", "before", "being", "below", "between", "both", "but", "by", "can",
    "could", "couldn", "d", "did", "didn", "do", "does", "doesn", "doing", "don", "down", "during", "each", "few",
    "find", "for", "from", "further", "had", "hadn", "has", "hasn", "have", "haven", "having", "he", "her", "here",
    "hers", "herself", "him", "himself", "his", "how", "i", "if", "in", "into", "is", "isn", "it", "its", "itself",
    "ll", "m", "me", "more", "most", "my", "myself", "no", "nor", "not", "of", "off", "on", "once", "only", "or",
    "other", "ought", "our", "ours", "ourselves", "out", "over", "own", "re", "s", "same", "she", "should", "shouldn",
    "so", "some", "such", "t", "than", "that", "the", "their", "theirs", "them", "themselves", "then", "there",
    "these", "they", "this", "those", "through", "to", "too", "tool", "tools", "under", "until", "up", "ve", "very",
    "was", "wasn", "we", "were", "weren", "what", "when", "where", "which", "while", "who", "whom", "why", "will",
    "with", "won", "would", "wouldn", "you", "your", "yours", "yourself", "yourselves",
];

/// These scripts put no blanks between words, or none before their particles. Pairs of characters stand for words.
const UNSPACED: [Script; 8] = [
    Script::Han,
    Script::Hiragana,
    Script::Katakana,
    Script::Hangul,
    Script::Thai,
    Script::Lao,
    Script::Khmer,
    Script::Myanmar,
];

/// No word is longer, and a stemmer can take quadratic time.
const STEMMED_BYTES_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Index,
    Task,
}

/// A letter or digit with its marks.
#[derive(Clone, Copy)]
struct Letter<'t> {
    text: &'t str,
    base: char,
    script: Script,
}

fn script_of(c: char) -> Script {
    if c.is_ascii() { Script::Latin } else { CodePointMapData::<Script>::new().get(c) }
}

/// Without invisible characters, and with one form for each of the others.
fn normalized(text: &str) -> String {
    if text.is_ascii() {
        return text.to_owned();
    }
    let invisible = CodePointSetData::new::<DefaultIgnorableCodePoint>();
    // A symbol ends a word, also if it is made of letters, as ™ is.
    let spaced = |c: char| if c.is_alphanumeric() || is_combining_mark(c) { c } else { ' ' };
    text.chars().filter(|c| !invisible.contains(*c)).map(spaced).nfkc().collect()
}

/// Calls `each` with the runs of letters and digits of one script. Unspaced scripts count as one.
fn for_each_run<'t>(text: &'t str, mut each: impl FnMut(&[Letter<'t>])) {
    let mut run = Vec::<Letter<'t>>::new();
    let mut take = |text: &'t str| {
        let (base, before) = (text.chars().next().unwrap_or(' '), run.last().map(|last| last.script));
        let script = match script_of(base) {
            Script::Common | Script::Inherited => before.unwrap_or(Script::Latin),
            script => script,
        };
        let goes_on = |before| before == script || UNSPACED.contains(&before) && UNSPACED.contains(&script);
        if before.is_some_and(|before| !base.is_alphanumeric() || !goes_on(before)) {
            each(&run);
            run.clear();
        }
        if base.is_alphanumeric() {
            run.push(Letter { text, base, script });
        }
    };
    if text.is_ascii() {
        (0..text.len()).for_each(|at| take(&text[at..=at]));
    } else {
        text.graphemes(true).for_each(&mut take);
    }
    take(" ");
}

/// The parts of `getWeather`, `SQLRunner` and `S3Upload`. `PDFs` has only one.
fn parts(run: &[Letter<'_>]) -> Vec<String> {
    let is_lower = |at: usize| run.get(at).is_some_and(|letter| letter.base.is_lowercase());
    let begins_word = |at: usize| is_lower(at + 1) && (run[at + 1].base != 's' || is_lower(at + 2));
    let mut parts = Vec::<String>::new();
    for (at, letter) in run.iter().enumerate() {
        match parts.last_mut() {
            Some(part) if !(letter.base.is_uppercase() && (is_lower(at - 1) || begins_word(at))) => {
                part.push_str(letter.text);
            }
            _ => parts.push(letter.text.to_owned()),
        }
    }
    parts
}

/// Without case and accents. The marks of Indic scripts and of kana make other letters, so they stay.
fn folded(word: &str) -> String {
    if word.is_ascii() {
        return word.to_ascii_lowercase();
    }
    let (mut folded, mut script) = (String::new(), Script::Latin);
    for c in UniCase::new(word).to_folded_case().nfd() {
        if !is_combining_mark(c) {
            script = script_of(c);
        } else if [Script::Latin, Script::Greek, Script::Cyrillic, Script::Arabic, Script::Hebrew].contains(&script) {
            continue;
        }
        // Unicode does not decompose these.
        match c {
            'æ' => folded.push_str("ae"),
            'œ' => folded.push_str("oe"),
            'đ' => folded.push('d'),
            'ı' => folded.push('i'),
            'ł' => folded.push('l'),
            'ø' => folded.push('o'),
            c => folded.push(c),
        }
    }
    folded
}

/// What a word shares with its other forms, in the most common language of its script.
fn stem(word: &str, script: Script) -> String {
    let by = |algorithm, word: &str| Stemmer::new(algorithm).stem(word).into_owned();
    match script {
        _ if word.len() > STEMMED_BYTES_MAX => folded(word),
        Script::Latin => by(Algorithm::English, &folded(word)),
        Script::Cyrillic => folded(&by(Algorithm::Russian, &word.to_lowercase())),
        Script::Arabic => by(Algorithm::Arabic, &folded(word)),
        _ => folded(word),
    }
}

/// Names such as C# and C++, which differ only by their signs.
fn names_with_signs(text: &str) -> impl Iterator<Item = String> {
    let has_signs = |word: &&str| {
        let letters = word.strip_suffix("++").or_else(|| word.strip_suffix('#'));
        letters.is_some_and(|letters| letters.ends_with(char::is_alphabetic))
    };
    let words = text.split(|c: char| !c.is_ascii_alphabetic() && !matches!(c, '+' | '#'));
    words.filter(has_signs).map(str::to_ascii_lowercase)
}

/// The terms of a text, with repetitions.
pub(super) fn terms(text: &str, side: Side) -> Vec<String> {
    let (text, mut terms) = (normalized(text), Vec::from_iter(names_with_signs(text)));
    let is_shouted = text.contains(' ') && !text.contains(char::is_lowercase);
    let counts = |word: &String| {
        // As in "IT support".
        let is_acronym = !is_shouted && word.len() > 1 && !word.contains(char::is_lowercase);
        is_acronym || STOP_WORDS.binary_search(&word.to_ascii_lowercase().as_str()).is_err()
    };
    for_each_run(&text, |run| {
        if UNSPACED.contains(&run[0].script) {
            terms.extend(run.windows(2).map(|pair| [pair[0].text, pair[1].text].concat()));
            // One character can be a word. A task means it so only if it stands alone.
            for same in run.chunk_by(|a, b| a.script == b.script) {
                let has_words = [Script::Han, Script::Hangul].contains(&same[0].script);
                if run.len() == 1 || has_words && (side == Side::Index || same.len() == 1) {
                    terms.extend(same.iter().map(|letter| letter.text.to_owned()));
                }
            }
        } else {
            let mut words = parts(run);
            // Other texts have `github` for `GitHub`.
            if words.len() > 1 {
                words.push(words.concat());
            }
            terms.extend(words.into_iter().filter(counts).map(|word| stem(&word, run[0].script)));
        }
    });
    terms
}

/// A name with blanks between its words, as a model reads it best.
pub(super) fn spaced(name: &str) -> String {
    let mut words = Vec::new();
    for_each_run(&normalized(name), |run| words.extend(parts(run)));
    if words.is_empty() { name.to_owned() } else { words.join(" ") }
}

/// What the spellings of a name have in common: `get_order`, `getOrder` and "Get order".
pub(super) fn plain_name(name: &str) -> String {
    folded(&spaced(name).replace(' ', ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_split_into_words() {
        assert_eq!(spaced("get_weather/getWeather-HTTPServer.v2"), "get weather get Weather HTTP Server v2");
        assert_eq!(spaced("listPDFs S3Upload 解析PDF文件"), "list PDFs S3 Upload 解析 PDF 文件");
        assert_eq!(plain_name("Get Örder"), plain_name("get_order"));
    }

    #[test]
    fn signs_keep_the_names_of_languages_apart() {
        assert_eq!(terms("C#", Side::Task), ["c#", "c"]);
        assert_eq!(terms("(C++17) + #", Side::Index), ["c++", "c", "17"]);
    }

    #[test]
    fn stop_words_are_no_terms() {
        assert!(terms("Find the agents that can do it", Side::Task).is_empty());
        assert_eq!(terms("the IT agent", Side::Task), ["it"]);
        assert!(STOP_WORDS.is_sorted(), "they are searched by halves");
    }
}
