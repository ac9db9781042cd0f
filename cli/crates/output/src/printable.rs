//! Keeps text that somebody else has chosen from controlling the terminal, or from forging lines.

/// Returns the text as part of one line.
pub fn line(text: &str) -> String {
    lines(text).replace(['\n', '\t'], " ")
}

/// Replaces all control characters except for line breaks and tabs.
pub fn lines(text: &str) -> String {
    text.replace("\r\n", "\n").replace(is_unsafe, "?")
}

/// Like [`lines`], but keeps the sequences that select colors.
pub(crate) fn colored(text: &str) -> String {
    let mut pieces = text.split('\x1b');
    let mut shown = lines(pieces.next().unwrap_or_default());
    for piece in pieces {
        shown.push(if selects_color(piece) { '\x1b' } else { '?' });
        shown += &lines(piece);
    }
    shown
}

/// Returns whether the text after an escape character is an SGR sequence that does not conceal text.
fn selects_color(text: &str) -> bool {
    let sequence = text.strip_prefix('[').and_then(|rest| rest.split_once('m'));
    sequence.is_some_and(|(codes, _)| {
        let is_visible = |code: &str| code.is_empty() || code.parse::<u8>().is_ok_and(|it| it != 8);
        codes.split(';').all(is_visible)
    })
}

/// Includes the characters that reverse the direction of text.
fn is_unsafe(character: char) -> bool {
    character.is_control() && !matches!(character, '\n' | '\t')
        || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Table;
    use crate::template::RowFormat;

    #[test]
    fn only_colors_are_kept() {
        assert_eq!(colored("\x1b[1;31ma\x1b[0m\r\nb"), "\x1b[1;31ma\x1b[0m\nb");
        assert_eq!(
            colored("\x1b[1m\x1b[2Jm\x1b[8m\r\u{9b}\u{202e}ä"),
            "\x1b[1m?[2Jm?[8m???ä"
        );
    }

    #[test]
    fn a_value_stays_in_its_cell() {
        let mut table = Table::new(0, &["A", "B"]);
        table.row(vec!["1\n2\t\x1b[1m".to_owned(), "3".to_owned()]);
        let expected = "A          B\n1 2 ?[1m   3\n";
        assert_eq!(table.render(), expected);

        let row = json!({"A": "1\n2\t\x1b[1m", "B": "3"});
        assert_eq!(
            RowFormat::Table.list(&[], &["A", "B"], vec![row]).unwrap(),
            expected
        );
    }
}
