//! Tests that the table in the README's section "Figures" shows the figures of `docs/BENCHMARKS.md`, rounded.

use std::path::Path;

/// The columns of the tables in `docs/BENCHMARKS.md`, after the title.
const ROLLCALL: usize = 0;
const ETCD: usize = 2;

/// The title of a row in `docs/BENCHMARKS.md`, and the columns that the README takes from it.
type Source = (&'static str, &'static [usize]);

/// For each row of the README, in its order: words of its title, and the sources of its numbers from left to right.
const ROWS: &[(&str, &[Source])] = &[
    (
        "rolling deploy",
        &[
            ("rolling deploy of 3 replicas: failed calls through a directory", &[ROLLCALL]),
            ("rolling deploy of 3 replicas: all calls through a directory", &[ROLLCALL]),
        ],
    ),
    (
        "Python SDK",
        &[
            ("kill -9 of 1 of 3 replicas: failed calls through a directory", &[ROLLCALL]),
            ("kill -9 of 1 of 3 replicas: all calls through a directory", &[ROLLCALL]),
        ],
    ),
    ("`kill -9` of the leader", &[("write gap after kill -9 of the leader", &[ROLLCALL, ETCD])]),
    ("leader freezes", &[("write gap after the leader freezes", &[ROLLCALL, ETCD])]),
    ("registrations", &[("register, 256 sessions", &[ROLLCALL, ETCD])]),
    ("one heartbeat", &[("heartbeat alone at the leader, p50", &[ROLLCALL, ETCD])]),
];

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)).expect("the page")
}

/// The rows of all tables without their headers, each as its title and its other cells.
fn table_rows(text: &str) -> Vec<(&str, Vec<&str>)> {
    let mut rows = Vec::new();
    for line in text.lines().filter(|line| line.starts_with('|')) {
        if line.starts_with("|--") {
            rows.pop();
            continue;
        }
        let mut cells = line.split('|').skip(1).map(str::trim);
        rows.push((cells.next().expect("a title"), cells.collect()));
    }
    rows
}

/// The numbers in a cell as they are written, but without commas.
fn numbers(cell: &str) -> Vec<String> {
    let cell = cell.replace(',', "");
    let words = cell.split(|sign: char| !sign.is_ascii_digit() && sign != '.');
    words.filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Whether `shown` is `measured`, rounded to its last digit. Zeros at the end of a whole number count as rounded away,
/// except in its first two digits.
fn is_rounded(shown: &str, measured: f64) -> bool {
    let step = match shown.split_once('.') {
        Some((_, fraction)) => fraction.chars().fold(1.0, |step, _| step / 10.0),
        None => shown.bytes().skip(2).rev().take_while(|digit| *digit == b'0').fold(1.0, |step, _| step * 10.0),
    };
    let shown: f64 = shown.parse().expect("a number");
    // A figure that lies halfway may be rounded either way, whatever the error of floating point.
    (shown - measured).abs() <= step * 0.500_001
}

#[test]
fn figure_is_compared_with_the_precision_that_it_shows() {
    for (shown, right, wrong) in
        [("0", 0.0, 1.0), ("0.04", 0.0367, 0.046), ("5600", 5_636.0, 5_660.0), ("1000", 1_040.0, 1_200.0)]
    {
        assert!(is_rounded(shown, right) && !is_rounded(shown, wrong), "{shown}");
    }
}

#[test]
fn readme_shows_the_figures_of_the_benchmarks() {
    let benchmarks = read("docs/BENCHMARKS.md");
    let measured_rows = table_rows(&benchmarks);
    let measured_numbers = |(title, columns): &Source| -> Vec<String> {
        // The table against ZooKeeper repeats some titles, but the one against etcd comes first.
        let row = measured_rows.iter().find(|(own, _)| own == title);
        let (_, cells) = row.unwrap_or_else(|| panic!("docs/BENCHMARKS.md lacks `{title}`"));
        columns.iter().flat_map(|column| numbers(cells[*column])).collect()
    };

    let readme = read("README.md");
    let section = readme.split("\n## ").find(|section| section.starts_with("Figures\n")).expect("the section");
    let shown_rows = table_rows(section);
    assert_eq!(shown_rows.len(), ROWS.len(), "each row of the README needs its sources in ROWS");
    for ((title, cells), (words, sources)) in shown_rows.iter().zip(ROWS) {
        assert!(title.contains(words), "ROWS expects `{words}` where the README has `{title}`");
        let cells = cells.join(" ");
        let shown = numbers(&cells);
        let measured: Vec<_> = sources.iter().flat_map(measured_numbers).collect();
        // The suite writes milliseconds where the README has seconds.
        let divisor = if cells.contains(" s ") { 1_000.0 } else { 1.0 };
        let agrees = |(shown, measured): (&String, &String)| {
            is_rounded(shown, measured.parse::<f64>().expect("a number") / divisor)
        };
        assert!(
            shown.len() == measured.len() && shown.iter().zip(&measured).all(agrees),
            "README.md has {shown:?} for `{title}`, but docs/BENCHMARKS.md has {measured:?}"
        );
    }
}
