//! Formats tables for the terminal.

use std::fmt::Write;

use unicode_width::UnicodeWidthStr;

const GAP: usize = 2;

/// Aligns columns with two blanks between them. Widths follow UAX #11: East Asian characters take two columns, and
/// combining accents none.
pub fn aligned(rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> = rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.width()).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
    let mut text = String::new();
    for row in &rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            // The width of a format string counts characters, not columns.
            let blanks = width - cell.width() + GAP;
            let _ = write!(line, "{cell}{:blanks$}", "");
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

/// Replaces control characters, because names and values from other programs must not control the terminal.
pub fn printable(text: &str) -> String {
    text.chars().map(|c| if c.is_control() || is_layout_control(c) { '\u{fffd}' } else { c }).collect()
}

/// Whether a character can reverse or break the rest of its line. Scripts from right to left need none of these.
pub fn is_layout_control(c: char) -> bool {
    matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_by_display_width() {
        let row = |cells: [&str; 2]| cells.map(str::to_owned).to_vec();
        let rows = [["ID", "NAME"], ["übersetzer", "a"], ["翻訳", "b"], ["e\u{301}", "c\u{1b}[2J"]].map(row);
        let expected = "ID          NAME\nübersetzer  a\n翻訳        b\ne\u{301}           c\u{fffd}[2J\n";
        assert_eq!(aligned(&rows), expected);
        assert_eq!(printable("a\u{202e}b שלום"), "a\u{fffd}b שלום");
    }
}
