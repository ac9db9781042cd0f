//! The table: programs × operations × replicas × hosts, and the order in which seeds visit it.

use std::fmt::{self, Write as _};

use crate::programs::{Medium, PROGRAMS, Program, Replicas};

#[derive(Clone, Copy)]
pub(crate) struct Cell {
    pub(crate) program: &'static Program,
    pub(crate) operation: Operation,
    pub(crate) replicas: usize,
    pub(crate) hosts: Hosts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Update,
    Scale,
    Move,
    Restart,
    Backup,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hosts {
    One,
    /// A manager and two workers.
    Several,
}

const OPERATIONS: [Operation; 5] = [
    Operation::Update,
    Operation::Scale,
    Operation::Move,
    Operation::Restart,
    Operation::Backup,
];

const SHAPES: [(usize, Hosts); 4] = [
    (1, Hosts::One),
    (1, Hosts::Several),
    (3, Hosts::Several),
    (3, Hosts::One),
];

const COLUMNS: usize = OPERATIONS.len() * SHAPES.len();

/// For each program, the column that its first seed gets. These are the cells of the slice: every
/// operation once, and updates with and without data. Later programs reuse the list.
const FIRST_COLUMNS: [(Operation, usize, Hosts); 6] = [
    (Operation::Update, 1, Hosts::One),
    (Operation::Update, 1, Hosts::Several),
    (Operation::Move, 3, Hosts::Several),
    (Operation::Restart, 1, Hosts::One),
    (Operation::Backup, 3, Hosts::One),
    (Operation::Scale, 3, Hosts::One),
];

impl Cell {
    /// Returns a seed's cell. The programs take turns, and the table repeats after its last cell.
    pub(crate) fn of_seed(seed: u64) -> Self {
        let cells = in_order();
        cells[(seed % cells.len() as u64) as usize]
    }

    /// Returns why this cell makes no sense, if it does not.
    fn exclusion(&self) -> Option<&'static str> {
        let store = self.program.store();
        let has_files = store.is_some_and(|store| store.medium != Medium::Memory);
        let replicas = store.map(|store| store.replicas);
        Some(match (self.operation, replicas) {
            (Operation::Move, _) if self.hosts == Hosts::One => "there is no host to move to",
            (Operation::Backup, _) if !has_files => "the program has no files",
            (_, Some(Replicas::OneMount)) if self.replicas > 1 => "a mount point has one server",
            (Operation::Move, Some(Replicas::OneMount)) => "a mount point belongs to its host",
            (Operation::Backup, Some(Replicas::Members)) if self.replicas > 1 => {
                "a member must not forget its votes, so a cluster is restored from its own snapshot"
            }
            _ => return None,
        })
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, operation, replicas) = (self.program.name, self.operation, self.replicas);
        let hosts = match self.hosts {
            Hosts::One => "one host",
            Hosts::Several => "three hosts",
        };
        write!(f, "{name} × {replicas} on {hosts}, {operation:?}")
    }
}

/// Draws the table, with the first seed of each cell, or the reason why it has none.
pub(crate) fn drawing() -> String {
    let seeds: Vec<String> = in_order().iter().map(Cell::to_string).collect();
    let mut reasons = Vec::new();
    let mut text = format!("{:12}", "");
    for operation in OPERATIONS {
        let _ = write!(text, "  {:16}", format!("{operation:?}"));
    }
    let _ = write!(text, "\n{:12}", "");
    text += &" 1/1 1/3 3/3 3/1  ".repeat(OPERATIONS.len());
    for program in PROGRAMS {
        let _ = write!(text, "\n{:12}", program.name);
        for operation in OPERATIONS {
            for (replicas, hosts) in SHAPES {
                let cell = Cell {
                    program,
                    operation,
                    replicas,
                    hosts,
                };
                let mark = match cell.exclusion() {
                    Some(reason) => footnote(&mut reasons, reason).to_string(),
                    None => (seeds.iter().position(|it| *it == cell.to_string()))
                        .unwrap()
                        .to_string(),
                };
                let _ = write!(text, "{mark:>4}");
            }
            text += "  ";
        }
        text += program.known_for;
    }
    text += "\nThe columns are replicas/hosts. A number is a seed. These cells make no sense:";
    for (letter, reason) in ('a'..).zip(reasons) {
        let _ = write!(text, "\n  {letter}: {reason}");
    }
    text
}

fn footnote(reasons: &mut Vec<&'static str>, reason: &'static str) -> char {
    if !reasons.contains(&reason) {
        reasons.push(reason);
    }
    let mut letters = ('a'..).zip(reasons.iter());
    letters.find(|(_, it)| **it == reason).unwrap().0
}

/// Returns the cells that make sense: the first of each program, then the second, and so on.
fn in_order() -> Vec<Cell> {
    let rows: Vec<Vec<Cell>> = (0..PROGRAMS.len()).map(row).collect();
    let turn = |turn| rows.iter().filter_map(move |row| row.get(turn).copied());
    (0..COLUMNS).flat_map(turn).collect()
}

/// Returns the cells of a program that make sense, such that neighbors differ in both operation and
/// shape. The numbers of operations and shapes are coprime, so counting both up visits every pair.
fn row(index: usize) -> Vec<Cell> {
    let cell = |column: usize| {
        let (replicas, hosts) = SHAPES[column % SHAPES.len()];
        Cell {
            program: &PROGRAMS[index],
            operation: OPERATIONS[column % OPERATIONS.len()],
            replicas,
            hosts,
        }
    };
    let first = FIRST_COLUMNS[index % FIRST_COLUMNS.len()];
    (0..)
        .map(cell)
        .skip_while(|cell| (cell.operation, cell.replicas, cell.hosts) != first)
        .take(COLUMNS)
        .filter(|cell| cell.exclusion().is_none())
        .collect()
}

#[test]
fn the_first_seeds_cover_every_program() {
    for (seed, program) in (0..).zip(PROGRAMS) {
        assert_eq!(Cell::of_seed(seed).program.name, program.name);
    }
}

#[test]
fn consecutive_seeds_cover_every_cell_that_makes_sense_once() {
    let drawing = drawing();
    let rows = drawing.lines().skip(2).take(PROGRAMS.len());
    let marks = rows.flat_map(|row| row.split_whitespace().skip(1).take(COLUMNS));
    let mut seeds: Vec<usize> = marks.filter_map(|mark| mark.parse().ok()).collect();
    seeds.sort_unstable();
    assert_eq!(seeds, Vec::from_iter(0..in_order().len()));
}
