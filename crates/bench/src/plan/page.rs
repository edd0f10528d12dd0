//! Compares the pages on sizing with the built-in costs. `UPDATE_GOLDEN=1` writes them there.

use std::fs;

use super::costs::{Cost, Costs};
use super::memory::CONNECTION_BYTES;
use super::output::{amount, plan};
use super::slowdown::Slowdown;
use super::tests::parse;

/// Each page, and the generated parts that it must have.
const PAGES: [(&str, &[&str]); 2] =
    [("docs/operate/sizing.md", &[COMMAND, MEMORY]), ("docs/reference/capacity.md", &[TIMES, SLOWDOWNS])];

/// The plan of the command follows.
const COMMAND: &str = "$ rollcall bench plan ";

/// The heads of the tables with costs.
const TIMES: &str = "| each | at the node that answers the client | at every node |";
const SLOWDOWNS: &str = "| rare | takes so many times as long | at this rate and below | usual cost from |";
const MEMORY: &str = "| memory of a node | |";

type Table = (&'static str, fn(&Costs) -> String);
const TABLES: [Table; 3] = [(TIMES, times), (SLOWDOWNS, slowdowns), (MEMORY, memory)];

/// The page with the plans and the tables for these costs. All other text stays.
fn with_costs(page: &str, costs: &Costs) -> String {
    let lines: Vec<&str> = page.lines().collect();
    let begins = |at: usize, with: &str| lines.get(at).is_some_and(|line| line.starts_with(with));
    let (mut text, mut at) = (String::new(), 0);
    while let Some(line) = lines.get(at) {
        at += 1;
        text.push_str(&format!("{line}\n"));
        if let Some(command) = line.strip_prefix(COMMAND) {
            text.push_str(&shown_plan(command, costs));
            while lines.get(at).is_some_and(|line| *line != "```") {
                at += 1;
            }
        } else if let Some((_, rest)) = TABLES.iter().find(|(head, _)| head == line) {
            text.push_str(&rest(costs));
            while begins(at, "|") {
                at += 1;
            }
        }
    }
    text
}

fn shown_plan(command: &str, costs: &Costs) -> String {
    let args = parse(command);
    let text = plan(&args.load, args.machine, costs).text;
    text.lines().map(|line| format!("{line}\n")).collect()
}

/// The rest of a table. Cells without a text have one blank.
fn table<const COLUMNS: usize>(alignment: &str, rows: impl IntoIterator<Item = [String; COLUMNS]>) -> String {
    let cell = |cell: String| if cell.is_empty() { " ".to_owned() } else { format!(" {cell} ") };
    let row = |row: [String; COLUMNS]| format!("|{}|\n", row.map(cell).join("|"));
    format!("{alignment}\n{}", rows.into_iter().map(row).collect::<String>())
}

/// None if it is too short to be shown.
fn time(us: f64) -> Option<String> {
    match us {
        ..0.05 => None,
        ..9.95 => Some(format!("{us:.1} µs")),
        _ => Some(format!("{us:.0} µs")),
    }
}

fn times(costs: &Costs) -> String {
    let sent = time(costs.entry.client_us).map(|time| format!("{time} at the leader for each other node"));
    let row = |name: &str, cost: Cost| (name.to_owned(), time(cost.client_us), time(cost.node_us));
    let rows = [
        ("log entry".to_owned(), sent, time(costs.entry.node_us)),
        row("request with heartbeats", costs.heartbeat),
        row("renewed lease in it", costs.renewal),
        (
            "such a request on an idle connection, in addition".to_owned(),
            costs.idle_connection_us.and_then(time),
            None,
        ),
        row("registration or change", costs.registration),
        row("lookup", costs.lookup),
        row("instance that it returns", costs.hit),
        row("change that a watcher gets", costs.event),
    ];
    let cells = rows.map(|(name, client, node)| [name, client.unwrap_or_default(), node.unwrap_or_default()]);
    table("|---|--:|--:|", cells)
}

fn slowdowns(costs: &Costs) -> String {
    let row = |(name, slowdown): (&str, Slowdown)| {
        let (low_per_s, factor, high_per_s) = slowdown.ends();
        [name.to_owned(), format!("{factor:.1}"), amount(low_per_s, "") + "/s", amount(high_per_s, "") + "/s"]
    };
    table(
        "|---|--:|--:|--:|",
        [("log entry", costs.rare_entries), ("lookup, by all requests to its node", costs.rare_lookups)].map(row),
    )
}

fn memory(costs: &Costs) -> String {
    let rows = [
        ("a new node", costs.base_bytes),
        ("its buffers, which any load fills", costs.buffers_bytes),
        (
            "each instance of a varied fleet",
            costs.fleet.expect("the built-in costs have a fleet").instance_bytes.into(),
        ),
        ("each instance in the best case (`--uniform`)", costs.instance_bytes),
        ("each TLS connection between two heartbeats", CONNECTION_BYTES),
        ("each watcher, with its connection", costs.watcher_bytes),
    ];
    table("|---|--:|", rows.map(|(name, bytes)| [name.to_owned(), amount(bytes, "B")]))
}

#[test]
fn pages_on_sizing_show_the_built_in_costs_and_their_plans() {
    for (name, parts) in PAGES {
        let path = format!("../../{name}");
        let page = fs::read_to_string(&path).expect("the page");
        let current = with_costs(&page, &Costs::built_in());
        assert!(parts.iter().all(|part| page.contains(part)), "{name} lacks a plan or a table");
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(&path, &current).expect("a writable page");
        } else {
            assert!(page == current, "{name} differs from the costs; UPDATE_GOLDEN=1 writes it as:\n{current}");
        }
    }
}
