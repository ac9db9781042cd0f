//! The lint rules, and their levels in a run.

use std::collections::BTreeMap;

use thiserror::Error;
use wharfie_syntax::suggest::nearest;

/// The commands that apply a rule by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Group {
    /// All commands that load the files.
    Loading,
    /// `wharfie check`.
    Check,
    /// `wharfie check --warn pedantic`.
    Pedantic,
}

macro_rules! rules {
    ($($variant:ident $name:literal $group:ident)*) => {
        /// A lint rule.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Rule {
            $($variant,)*
        }

        impl Rule {
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Returns the name used in messages, comments and options.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            pub fn group(self) -> Group {
                match self {
                    $(Self::$variant => Group::$group,)*
                }
            }

            /// Returns the rule's documentation in Markdown.
            pub fn page(self) -> &'static str {
                match self {
                    $(Self::$variant => include_str!(concat!("pages/", $name, ".md")),)*
                }
            }
        }
    };
}

rules! {
    DecimalMode "decimal-mode" Loading
    NoEffect "no-effect" Loading
    ObsoleteVersion "obsolete-version" Loading
    RepeatedItem "repeated-item" Loading
    ShellOperator "shell-operator" Loading
    UnknownRule "unknown-rule" Loading
    UnsetVariable "unset-variable" Loading
    WindowsOnly "windows-only" Loading

    AnonymousDatabaseVolume "anonymous-database-volume" Check
    ConcurrentDatabase "concurrent-database" Check
    DockerDirectory "docker-directory" Check
    EngineSocket "engine-socket" Check
    HealthNotAwaited "health-not-awaited" Check
    LocalhostAddress "localhost-address" Check
    MissingFile "missing-file" Check
    MissingHealthcheck "missing-healthcheck" Check
    NeverCompletes "never-completes" Check
    PlainSecret "plain-secret" Check
    Privileged "privileged" Check
    PublishedDatabase "published-database" Check
    PublishedPortInside "published-port-inside" Check
    SharedPort "shared-port" Check
    UnpinnedImage "unpinned-image" Check
    UnreachableService "unreachable-service" Check
    Unused "unused" Check
    WindowsLineEndings "windows-line-endings" Check

    Base60Port "base-60-port" Pedantic
    DatabaseWithoutVolume "database-without-volume" Pedantic
    Links "links" Pedantic
    NoMemoryLimit "no-memory-limit" Pedantic
    NoRestartPolicy "no-restart-policy" Pedantic
}

impl Rule {
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|rule| rule.name() == name)
    }

    /// Returns the rule with the most similar name.
    pub fn nearest(name: &str) -> Option<Self> {
        Self::from_name(nearest(name, Self::ALL.iter().map(|rule| rule.name()))?)
    }

    /// Returns the first line after the title of the rule's page.
    pub fn summary(self) -> &'static str {
        let mut lines = self.page().lines().skip(1).map(str::trim);
        lines.find(|line| !line.is_empty()).unwrap_or_default()
    }
}

/// A name that is neither a rule nor a group.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("unknown rule `{name}`")]
pub struct UnknownRule {
    pub name: String,
    pub suggestion: Option<Rule>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Level {
    Allow,
    Warn,
    Deny,
}

/// The level of each rule in a run.
#[derive(Clone, Debug)]
pub struct Lints {
    levels: BTreeMap<Rule, Level>,
}

impl Default for Lints {
    /// Enables the rules of [`Group::Loading`].
    fn default() -> Self {
        Self::up_to(Group::Loading)
    }
}

impl Lints {
    /// Returns the default rules plus the rules that `wharfie up` reports, whose findings each
    /// prevent a service from working.
    pub(crate) fn for_up() -> Self {
        let mut lints = Self::default();
        let rules = [
            Rule::DockerDirectory,
            Rule::LocalhostAddress,
            Rule::MissingFile,
            Rule::MissingHealthcheck,
            Rule::NeverCompletes,
            Rule::PublishedPortInside,
            Rule::UnreachableService,
            Rule::WindowsLineEndings,
        ];
        lints.levels.extend(rules.map(|rule| (rule, Level::Warn)));
        lints
    }

    /// Returns the rules for `wharfie check`.
    pub fn for_check() -> Self {
        Self::up_to(Group::Check)
    }

    fn up_to(group: Group) -> Self {
        let level = |rule: Rule| {
            if rule.group() <= group {
                Level::Warn
            } else {
                Level::Allow
            }
        };
        let levels = Rule::ALL.iter().map(|rule| (*rule, level(*rule)));
        Self {
            levels: levels.collect(),
        }
    }

    /// Disables a rule or a group: `pedantic`, or `warnings` for all enabled rules.
    ///
    /// # Errors
    ///
    /// Returns [`UnknownRule`] for any other name.
    pub fn allow(&mut self, name: &str) -> Result<(), UnknownRule> {
        self.set(name, Level::Allow)
    }

    /// Enables a rule or group.
    ///
    /// # Errors
    ///
    /// See [`allow`](Self::allow).
    pub fn warn(&mut self, name: &str) -> Result<(), UnknownRule> {
        self.set(name, Level::Warn)
    }

    /// Turns the findings of a rule or group into errors.
    ///
    /// # Errors
    ///
    /// See [`allow`](Self::allow).
    pub fn deny(&mut self, name: &str) -> Result<(), UnknownRule> {
        self.set(name, Level::Deny)
    }

    pub(crate) fn is_enabled(&self, rule: Rule) -> bool {
        self.levels.get(&rule) != Some(&Level::Allow)
    }

    pub(crate) fn is_denied(&self, rule: Rule) -> bool {
        self.levels.get(&rule) == Some(&Level::Deny)
    }

    fn set(&mut self, name: &str, level: Level) -> Result<(), UnknownRule> {
        let rules: Vec<Rule> = match name {
            "warnings" => {
                let rules = Rule::ALL.iter().copied();
                rules.filter(|rule| self.is_enabled(*rule)).collect()
            }
            "pedantic" => {
                let rules = Rule::ALL.iter().copied();
                rules
                    .filter(|rule| rule.group() == Group::Pedantic)
                    .collect()
            }
            name => match Rule::from_name(name) {
                Some(rule) => vec![rule],
                None => {
                    return Err(UnknownRule {
                        name: name.to_owned(),
                        suggestion: Rule::nearest(name),
                    });
                }
            },
        };
        self.levels
            .extend(rules.into_iter().map(|rule| (rule, level)));
        Ok(())
    }
}
