//! `--chmod` of `COPY` and `ADD`.

/// Applies `--chmod`, octal or symbolic.
pub(super) fn changed_mode(mode: u32, change: Option<&str>, is_directory: bool) -> u32 {
    let Some(change) = change else {
        return mode;
    };
    if let Ok(octal) = u32::from_str_radix(change, 8) {
        return octal;
    }
    let mut mode = mode;
    for clause in change.split(',') {
        let who_end = clause.find(['+', '-', '=']).unwrap_or(clause.len());
        let (who, actions) = clause.split_at(who_end);
        let who = if who.is_empty() || who.contains('a') {
            "ugo"
        } else {
            who
        };
        let Some(operator) = actions.chars().next() else {
            continue;
        };
        let is_executable = is_directory || mode & 0o111 != 0;
        let bits = actions.chars().skip(1).fold(0, |bits, letter| {
            bits | match letter {
                'r' => 0o4,
                'w' => 0o2,
                'x' => 0o1,
                'X' if is_executable => 0o1,
                _ => 0,
            }
        });
        for class in who.chars() {
            let shift = match class {
                'u' => 6,
                'g' => 3,
                _ => 0,
            };
            match operator {
                '+' => mode |= bits << shift,
                '-' => mode &= !(bits << shift),
                _ => mode = mode & !(0o7 << shift) | bits << shift,
            }
        }
    }
    mode
}
