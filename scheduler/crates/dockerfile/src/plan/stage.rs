//! Plans one stage: from its base to the state after its last instruction.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use wharfie_model::notation::port;
use wharfie_model::notation::signal;
use wharfie_syntax::source_url::redact_urls;

use super::base_image::{BaseImage, ImageRequest};
use super::history::PlannedHistory;
use super::options::BuildOptions;
use super::parameter::Parameter;
use super::platform::BuildPlatform;
use super::state::{Base, Environment, StageState, environment, text_bytes, variable_bytes};
use super::step::{BuildGraph, NetworkKind, Operation, RunStep, Step, StepId, Use};
use super::variables;
use crate::budget::{Budget, Exhausted};
use crate::expand::{Quotes, Variables};
use crate::image::{Empty, HealthcheckSettings, ImageDocument, ImageSettings};
use crate::instruction::{CommandLine, Healthcheck, Instruction, Kind, Run, Word};
use crate::problem::{Check, Problem};
use crate::reader::Heredoc;
use crate::{Dockerfile, Stage};

/// Limit on the stage nesting depth, since each level uses stack space.
const MAX_DEPTH: usize = 100;
/// What each instruction costs at least, which limits their number.
const INSTRUCTION_BYTES: usize = 8 << 10;

/// Plans stages, each at most once.
pub(super) struct Stages<'a> {
    pub(super) file: &'a Dockerfile,
    pub(super) options: &'a BuildOptions,
    pub(super) images: &'a BTreeMap<ImageRequest, BaseImage>,
    pub(super) graph: BuildGraph,
    pub(super) missing: BTreeSet<ImageRequest>,
    pub(super) errors: Vec<Problem>,
    pub(super) findings: Vec<Problem>,
    pub(super) parameters: Vec<Parameter>,
    pub(super) budget: Budget,
    /// `None` while a stage is being planned.
    done: BTreeMap<usize, Option<StageState>>,
    /// Steps without an instruction, such as the context, by their operation.
    sources: BTreeMap<String, StepId>,
    /// The number of stages currently being planned, each on behalf of the next.
    depth: usize,
    /// The arguments before the first `FROM`.
    pub(super) global: BTreeMap<String, Option<String>>,
    automatic: BTreeMap<String, String>,
}

/// The stage currently being planned.
pub(super) struct Current<'a> {
    pub(super) state: StageState,
    pub(super) number: usize,
    name: String,
    /// The step number shown in the title, and the total number of steps.
    step: usize,
    steps: usize,
    is_only: bool,
    pub(super) instruction: &'a Instruction,
    /// Set for the triggers of the base image.
    is_trigger: bool,
}

impl<'a> Stages<'a> {
    pub(super) fn new(
        file: &'a Dockerfile,
        options: &'a BuildOptions,
        images: &'a BTreeMap<ImageRequest, BaseImage>,
    ) -> Self {
        let last = file
            .stages
            .last()
            .and_then(|stage| stage.from.name.as_ref());
        let target = options
            .target
            .clone()
            .or_else(|| last.map(|name| name.text.clone()));
        let mut stages = Self {
            file,
            options,
            images,
            graph: BuildGraph::new(),
            missing: BTreeSet::new(),
            errors: Vec::new(),
            findings: Vec::new(),
            parameters: Vec::new(),
            budget: Budget::default(),
            done: BTreeMap::new(),
            sources: BTreeMap::new(),
            depth: 0,
            global: BTreeMap::new(),
            automatic: variables::automatic(options, target.as_deref().unwrap_or("default")),
        };
        stages.read_global_args();
        stages
    }

    /// Reads the `ARG`s before the first `FROM`.
    fn read_global_args(&mut self) {
        for instruction in &self.file.global {
            let Kind::Arg(args) = &instruction.kind else {
                continue;
            };
            for (name, default) in args {
                self.within_budget(instruction, |stages| {
                    let known = stages.globals();
                    stages.budget.charge(variable_bytes(&known));
                    let given = stages.options.args.get(&name.text).cloned();
                    let value = given.or_else(|| Some(stages.expand(default.as_ref()?, &known)));
                    let value = value.or_else(|| stages.automatic.get(&name.text).cloned());
                    stages.global.insert(name.text.clone(), value);
                });
            }
        }
    }

    /// Does the work for an instruction, unless the budget is exhausted. The instruction that exhausts it gets the error.
    fn within_budget(&mut self, instruction: &Instruction, work: impl FnOnce(&mut Self)) {
        if self.budget.is_exhausted() {
            return;
        }
        let known_errors = self.errors.len();
        work(self);
        let title = Exhausted.to_string();
        let is_reported = || self.errors.iter().any(|error| error.title == title);
        if self.budget.is_exhausted() && !is_reported() {
            // The other errors of this work only follow from it.
            self.errors.truncate(known_errors);
            let range = instruction.keyword.range.clone();
            self.errors.push(Problem::error(range, title));
        }
    }

    pub(super) fn globals(&self) -> Environment {
        let automatic = self.automatic.iter();
        let automatic = automatic.map(|(name, value)| (name.clone(), Some(value.clone())));
        automatic.chain(self.global.clone()).collect()
    }

    /// Expands a word. On error, reports it and returns an empty string.
    pub(super) fn expand(&mut self, word: &Word, env: &Environment) -> String {
        self.expand_with(word, env, Check::UndefinedVar)
    }

    pub(super) fn expand_with(&mut self, word: &Word, env: &Environment, check: Check) -> String {
        let lookup = |name: &str| env.get(name).cloned().flatten();
        let mut variables = Variables::new(self.file.escape, &lookup, &self.budget);
        match variables.expand(&word.text, Quotes::Removed) {
            Ok(text) => {
                let unknown = variables.unset.into_iter();
                for name in unknown.filter(|name| !env.contains_key(name)) {
                    let title = match check {
                        Check::UndefinedArgInFrom => {
                            format!("FROM argument '{name}' is not declared")
                        }
                        _ => format!("Usage of undefined variable '${name}'"),
                    };
                    let problem = Problem::finding(check, word.range.clone(), title);
                    let known = env.keys().map(String::as_str);
                    self.findings.push(problem.suggest(&name, known));
                }
                text
            }
            Err(message) => {
                let title = format!("failed to process {:?}: {message}", word.text);
                self.errors.push(Problem::error(word.range.clone(), title));
                String::new()
            }
        }
    }

    /// Returns the state after a stage's last instruction. Returns `None` after an error, or if the
    /// config of its base is missing.
    pub(super) fn build(&mut self, number: usize) -> Option<StageState> {
        if self.budget.is_exhausted() {
            return None;
        }
        if let Some(state) = self.done.get(&number) {
            return state.clone();
        }
        self.done.insert(number, None);
        let file = self.file;
        let stage = file.stages.get(number)?;
        if self.depth >= MAX_DEPTH {
            let range = stage.from.image.range.clone();
            let title = format!("more than {MAX_DEPTH} stages are based on each other");
            self.errors.push(Problem::error(range, title));
            return None;
        }
        self.depth += 1;
        let mut state = None;
        self.within_budget(&stage.instruction, |stages| {
            state = stages.build_stage(number, stage);
            let kept_bytes = state.as_ref().map_or(0, StageState::total_bytes);
            stages.budget.charge(INSTRUCTION_BYTES + kept_bytes);
        });
        self.depth -= 1;
        state
    }

    fn build_stage(&mut self, number: usize, stage: &'a Stage) -> Option<StageState> {
        let file = self.file;
        let name = match &stage.from.name {
            Some(name) => name.text.clone(),
            None => format!("stage-{number}"),
        };
        let Base {
            state,
            is_own: has_own_base,
        } = self.base(number)?;
        let triggers = self.triggers(&state, &stage.from.image.range);
        let counts = |instruction: &&Instruction| {
            matches!(
                instruction.kind,
                Kind::Run(_) | Kind::Copy(_) | Kind::Workdir(_)
            )
        };
        let all = triggers.iter().chain(&stage.instructions);
        let own_base = usize::from(has_own_base);
        let mut current = Current {
            state,
            number,
            name,
            step: own_base,
            steps: own_base + all.filter(counts).count(),
            is_only: file.stages.len() == 1 && !stage.instructions.iter().any(uses_others),
            instruction: &stage.instruction,
            is_trigger: false,
        };
        current.state.image.config.on_build.clear();
        current.state.has_own_command = false;
        // An argument from an earlier stage does not shadow a variable that stage has set.
        for (name, value) in current.state.image.config.env() {
            current.state.set(&name, &value);
        }
        if has_own_base {
            self.title_base(&current);
        }
        for instruction in &triggers {
            let mut of_trigger = Current {
                instruction,
                is_trigger: true,
                ..current
            };
            self.apply(&mut of_trigger);
            current = Current {
                instruction: &stage.instruction,
                is_trigger: false,
                ..of_trigger
            };
        }
        for instruction in &stage.instructions {
            current.instruction = instruction;
            self.apply(&mut current);
        }
        self.check_repeated(&stage.instructions);
        self.done.insert(number, Some(current.state.clone()));
        Some(current.state)
    }

    /// Applies a stage's instructions to these settings instead of to the settings of its base.
    pub(super) fn change(&mut self, stage: &Stage, settings: ImageSettings) -> ImageSettings {
        let image = ImageDocument {
            config: settings,
            ..ImageDocument::default()
        };
        let state = StageState {
            env: environment(&image),
            image,
            ..StageState::default()
        };
        let mut current = Current {
            state,
            number: 0,
            name: String::new(),
            step: 0,
            steps: 0,
            is_only: true,
            instruction: &stage.instruction,
            is_trigger: false,
        };
        for instruction in &stage.instructions {
            current.instruction = instruction;
            self.apply(&mut current);
        }
        current.state.image.config
    }

    /// `[build 1/4] FROM busybox`
    fn title_base(&mut self, current: &Current<'_>) {
        let Some(root) = current
            .state
            .root
            .and_then(|root| self.graph.node_weight_mut(root))
        else {
            return;
        };
        if matches!(root.operation, Operation::Image { .. }) && root.lines.is_none() {
            root.title = format!("{} {}", current.position(), root.title);
            root.lines = Some(self.file.lines(&current.instruction.range));
        }
    }

    /// Adds a step that has no inputs. Identical steps are deduplicated.
    pub(super) fn source(&mut self, operation: Operation, title: String) -> StepId {
        let key = format!("{operation:?}");
        // URLs that differ only in their credentials have the same key.
        if let Some(known) = self.sources.get(&key)
            && self.graph[*known].operation == operation
        {
            return *known;
        }
        let step = Step {
            title,
            lines: None,
            stage: "internal".into(),
            platform: self.options.platform.clone(),
            operation,
        };
        let id = self.graph.add_node(step);
        self.sources.insert(key, id);
        id
    }

    /// Adds a step that changes the files of the stage.
    pub(super) fn add_step(
        &mut self,
        current: &mut Current<'_>,
        operation: Operation,
        sources: &[StepId],
        created_by: String,
    ) {
        current.step += 1;
        let title = self.title(current);
        let step = Step {
            title,
            lines: Some(self.file.lines(&current.instruction.range)),
            stage: current.name.clone(),
            platform: self.platform(&current.state),
            operation,
        };
        let id = self.graph.add_node(step);
        if let Some(root) = current.state.root {
            self.graph.add_edge(root, id, Use::Root);
        }
        for (number, source) in sources.iter().enumerate() {
            self.graph.add_edge(*source, id, Use::Source(number));
        }
        current.state.root = Some(id);
        let created_by = format!("{created_by} # buildkit");
        current.state.history.push(PlannedHistory {
            created_by,
            step: Some(id),
        });
    }

    /// Returns the platform of a stage's base, or the build's platform if it has no base.
    fn platform(&self, state: &StageState) -> BuildPlatform {
        match state.base.as_ref().map(|base| &base.document) {
            Some(base) if !base.architecture.is_empty() => BuildPlatform {
                os: base.os.clone(),
                architecture: base.architecture.clone(),
                variant: base.variant.clone(),
            },
            _ => self.options.platform.clone(),
        }
    }

    /// `[build 2/4] ONBUILD RUN make`, with the values of variables.
    fn title(&self, current: &Current<'_>) -> String {
        let instruction = current.instruction;
        let mut text = instruction.arguments.clone();
        let (quotes, secrets) = match &instruction.kind {
            Kind::Run(run) => {
                text.extend(run.script().map(summary));
                (Quotes::Shown, run.mounts.as_slice())
            }
            _ => (Quotes::Removed, &[][..]),
        };
        let is_secret =
            |name: &str| (secrets.iter()).any(|mount| mount.value(&["env"]) == Some(name));
        let lookup = |name: &str| match current.state.env.get(name) {
            _ if is_secret(name) => Some("****".to_owned()),
            value => value.cloned().flatten(),
        };
        let mut variables = Variables::new(self.file.escape, &lookup, &self.budget);
        let shown = redact_urls(&variables.expand(&text, quotes).unwrap_or(text));
        let trigger = if current.is_trigger { "ONBUILD " } else { "" };
        let keyword = instruction.keyword.text.to_ascii_uppercase();
        format!("{} {trigger}{keyword} {shown}", current.position())
    }

    fn apply(&mut self, current: &mut Current<'_>) {
        self.within_budget(current.instruction, |stages| {
            let copied_bytes = current.state.copied_bytes();
            stages.budget.charge(INSTRUCTION_BYTES + copied_bytes);
            stages.apply_instruction(current);
        });
    }

    fn apply_instruction(&mut self, current: &mut Current<'_>) {
        let instruction = current.instruction;
        let env = current.state.env.clone();
        match &instruction.kind {
            Kind::From(_) => {}
            Kind::Arg(args) => self.arg(current, args),
            Kind::Env(pairs) => {
                let mut shown = Vec::new();
                for (name, value) in pairs {
                    let (name_text, value_text) =
                        (self.expand(name, &env), self.expand(value, &env));
                    self.check_secret(&name_text, &name.range, "ENV");
                    current.state.image.config.set_env(&name_text, &value_text);
                    current.state.set(&name_text, &value_text);
                    shown.push(format!("{name_text}={value_text}"));
                }
                current.setting(format!("ENV {}", shown.join(" ")));
            }
            Kind::Label(pairs) => {
                let mut shown = Vec::new();
                for (name, value) in pairs {
                    let (name, value) = (self.expand(name, &env), self.expand(value, &env));
                    shown.push(format!("{name}={value}"));
                    current.state.image.config.labels.insert(name, value);
                }
                current.setting(format!("LABEL {}", shown.join(" ")));
            }
            Kind::Run(run) => self.run(current, run),
            Kind::Copy(copy) => self.copy(current, copy),
            Kind::Workdir(path) => self.workdir(current, path),
            Kind::User(user) => {
                let user = self.expand(user, &env);
                current.setting(format!("USER {user}"));
                current.state.image.config.user = user;
            }
            Kind::Expose(ports) => self.expose(current, ports),
            Kind::Volume(paths) => {
                let paths: Vec<String> = paths.iter().map(|path| self.expand(path, &env)).collect();
                current.setting(format!("VOLUME [{}]", paths.join(" ")));
                let volumes = paths.into_iter().map(|path| (path, Empty {}));
                current.state.image.config.volumes.extend(volumes);
            }
            Kind::Cmd(command) => {
                self.check_exec_form(current, command);
                let words = current.state.command(command);
                current.setting(format!("CMD {}", quoted(&words)));
                let config = &mut current.state.image.config;
                config.cmd = (!words.is_empty()).then_some(words);
                config.args_escaped = true;
                current.state.has_own_command = true;
            }
            Kind::Entrypoint(command) => {
                self.check_exec_form(current, command);
                let words = current.state.command(command);
                current.setting(format!("ENTRYPOINT {}", quoted(&words)));
                current.state.image.config.entrypoint = (!words.is_empty()).then_some(words);
                // The base image's command was meant for the base image's entrypoint.
                if !current.state.has_own_command {
                    current.state.image.config.cmd = None;
                }
            }
            Kind::Shell(words) => {
                current.setting(format!("SHELL [{}]", words.join(" ")));
                current.state.image.config.shell.clone_from(words);
            }
            Kind::StopSignal(signal) => {
                let text = self.expand(signal, &env);
                if signal::parse(&text).is_none() {
                    let title = format!("invalid signal: {text}");
                    self.errors
                        .push(Problem::error(signal.range.clone(), title));
                }
                current.setting(format!("STOPSIGNAL {text}"));
                current.state.image.config.stop_signal = text;
            }
            Kind::Healthcheck(check) => {
                let settings = healthcheck(check.as_ref());
                current.setting(describe_healthcheck(&settings));
                current.state.image.config.healthcheck = Some(settings);
            }
            Kind::OnBuild(text) => current.state.image.config.on_build.push(text.text.clone()),
            Kind::Maintainer(name) => {
                current.setting(format!("MAINTAINER {name}"));
                current.state.image.author.clone_from(name);
            }
        }
    }

    fn arg(&mut self, current: &mut Current<'_>, args: &[(Word, Option<Word>)]) {
        let mut shown = Vec::new();
        for (name, default) in args {
            self.check_secret(&name.text, &name.range, "ARG");
            let env = current.state.env.clone();
            if self.budget.spend(variable_bytes(&env)).is_err() {
                return;
            }
            let given = self.options.args.get(&name.text).cloned();
            let value = given.or_else(|| match default {
                Some(default) => Some(self.expand(default, &env)),
                None => {
                    let global = self.global.get(&name.text).cloned().flatten();
                    global.or_else(|| self.automatic.get(&name.text).cloned())
                }
            });
            self.note_arg(current, &name.text, value.as_ref());
            match &value {
                Some(value) => current.state.set(&name.text, value),
                None => {
                    current.state.env.entry(name.text.clone()).or_default();
                }
            }
            shown.push(match &value {
                Some(value) => format!("{}={value}", name.text),
                None => name.text.clone(),
            });
            if !current.state.args.contains(&name.text) {
                current.state.args.push(name.text.clone());
            }
        }
        current.setting(format!("ARG {}", shown.join(" ")));
    }

    fn run(&mut self, current: &mut Current<'_>, run: &Run) {
        let mut script = None;
        let (args, shown) = match (&run.command, run.script(), run.heredocs.as_slice()) {
            (CommandLine::Exec(words), _, _) => (words.clone(), words.join(" ")),
            (CommandLine::Shell(_), Some(heredoc), _) => {
                let text = heredoc.text();
                if text.starts_with("#!") {
                    script = Some((heredoc.name.clone(), text));
                    let path = format!("/dev/pipes/{}", heredoc.name);
                    current.state.shell_line(&path)
                } else {
                    current.state.shell_line(&text)
                }
            }
            (CommandLine::Shell(text), None, heredocs) => {
                let mut text = text.clone();
                for heredoc in heredocs {
                    text += &format!("\n{}", heredoc.verbatim());
                }
                current.state.shell_line(&text)
            }
        };
        let env = current.state.env.clone();
        let network = match &run.network {
            None => self.options.network,
            Some(word) => match self.expand(word, &env).as_str() {
                "default" => NetworkKind::Default,
                "none" => NetworkKind::None,
                "host" => NetworkKind::Host,
                other => {
                    let title = format!("invalid network mode: {other:?}");
                    self.errors.push(Problem::error(word.range.clone(), title));
                    return;
                }
            },
        };
        let is_insecure = match &run.security {
            None => false,
            Some(word) => match self.expand(word, &env).as_str() {
                "sandbox" => false,
                "insecure" => true,
                other => {
                    let title = format!("invalid security mode: {other:?}");
                    self.errors.push(Problem::error(word.range.clone(), title));
                    return;
                }
            },
        };
        let Some((mounts, sources)) = self.mounts(current, &run.mounts) else {
            return;
        };
        let value = |name: &String| env.get(name).cloned().flatten().unwrap_or_default();
        let declared = current.state.args.iter();
        let values: Vec<String> = declared
            .map(|name| format!("{name}={}", value(name)))
            .collect();
        let created_by = match values.len() {
            0 => format!("RUN {shown}"),
            count => format!("RUN |{count} {} {shown}", values.join(" ")),
        };
        let config = &current.state.image.config;
        let step = RunStep {
            args,
            env: (env.iter())
                .filter_map(|(name, value)| Some(format!("{name}={}", value.as_ref()?)))
                .collect(),
            proxies: variables::proxies(self.options),
            working_dir: or_root(&config.working_dir),
            user: config.user.clone(),
            mounts,
            network,
            is_insecure,
            script,
        };
        self.add_step(current, Operation::Run(step), &sources, created_by);
    }

    fn workdir(&mut self, current: &mut Current<'_>, word: &Word) {
        let env = current.state.env.clone();
        let path = self.expand(word, &env);
        if !path.starts_with('/') && !current.state.has_own_workdir {
            let title = format!(
                "Relative workdir {path:?} can have unexpected results if the base image changes"
            );
            let check = Check::WorkdirRelativePath;
            self.findings
                .push(Problem::finding(check, word.range.clone(), title));
        }
        current.state.has_own_workdir = true;
        let absolute = match path.trim_end_matches('/') {
            relative if !path.starts_with('/') => {
                join(&current.state.image.config.working_dir, relative)
            }
            _ => path,
        };
        current.state.image.config.working_dir.clone_from(&absolute);
        if absolute.trim_matches('/').is_empty() {
            current.setting(format!("WORKDIR {absolute}"));
            return;
        }
        let user = current.state.image.config.user.clone();
        let step = Operation::Workdir {
            path: absolute.clone(),
            user,
        };
        self.add_step(current, step, &[], format!("WORKDIR {absolute}"));
        // This entry has no builder comment.
        if let Some(entry) = current.state.history.last_mut() {
            entry.created_by = format!("WORKDIR {absolute}");
        }
    }

    fn expose(&mut self, current: &mut Current<'_>, ports: &[Word]) {
        let env = current.state.env.clone();
        let mut all = BTreeSet::new();
        for word in ports {
            let text = self.expand(word, &env);
            for port in text.split_whitespace() {
                let lower = port.to_ascii_lowercase();
                if lower != port {
                    let title = format!(
                        "Defined protocol '{port}' in EXPOSE instruction should be lowercase"
                    );
                    let check = Check::ExposeProtoCasing;
                    self.findings
                        .push(Problem::finding(check, word.range.clone(), title));
                }
                if port.contains(':') {
                    let title = format!(
                        "EXPOSE instruction should not define an IP address or host-port mapping, found '{port}'"
                    );
                    let check = Check::ExposeInvalidFormat;
                    self.findings
                        .push(Problem::finding(check, word.range.clone(), title));
                }
                match exposed(&lower) {
                    Some(exposed) if self.budget.spend(text_bytes(&exposed)).is_err() => return,
                    Some(exposed) => all.extend(exposed),
                    None => {
                        let title = format!("invalid containerPort: {port}");
                        self.errors.push(Problem::error(word.range.clone(), title));
                    }
                }
            }
        }
        let shown: Vec<&str> = all.iter().map(String::as_str).collect();
        current.setting(format!("EXPOSE [{}]", shown.join(" ")));
        let ports = all.into_iter().map(|port| (port, Empty {}));
        current.state.image.config.exposed_ports.extend(ports);
    }
}

impl Current<'_> {
    /// `[build 2/4]`
    fn position(&self) -> String {
        let steps = self.steps.to_string();
        let step = format!("{:>width$}", self.step, width = steps.len());
        if self.is_only {
            format!("[{step}/{steps}]")
        } else {
            format!("[{} {step}/{steps}]", self.name)
        }
    }

    /// Adds a history entry without a layer.
    fn setting(&mut self, created_by: String) {
        self.state.history.push(PlannedHistory {
            created_by,
            step: None,
        });
    }
}

/// Returns the start of a script, for a title: ` (apt-get update...)`.
fn summary(heredoc: &Heredoc) -> String {
    let mut lines = heredoc.content.trim().lines();
    let first = lines.next().unwrap_or_default();
    let more = if lines.next().is_some() { "..." } else { "" };
    format!(" ({first}{more})")
}

/// Returns whether an instruction mounts something or copies from another image, in which case
/// BuildKit names the stage.
fn uses_others(instruction: &Instruction) -> bool {
    match &instruction.kind {
        Kind::Run(run) => !run.mounts.is_empty(),
        Kind::Copy(copy) => copy.from.is_some(),
        _ => false,
    }
}

fn or_root(path: &str) -> String {
    if path.is_empty() {
        "/".into()
    } else {
        path.into()
    }
}

/// Resolves a path against a working directory. As in BuildKit, only a joined path is cleaned. A
/// trailing slash is preserved.
pub(super) fn join(working_dir: &str, path: &str) -> String {
    if path.starts_with('/') {
        return path.to_owned();
    }
    let joined = Path::new("/").join(working_dir).join(path);
    let mut cleaned = wharfie_syntax::path::clean(&joined).display().to_string();
    if path.ends_with('/') && !cleaned.ends_with('/') {
        cleaned.push('/');
    }
    cleaned
}

/// `["/bin/sh" "-c" "x y"]`, with Go's escapes.
fn quoted(words: &[String]) -> String {
    let letter = |letter: char| match letter {
        '\x07' => "\\a".to_owned(),
        '\x08' => "\\b".to_owned(),
        '\x0b' => "\\v".to_owned(),
        '\x0c' => "\\f".to_owned(),
        '\'' => "'".to_owned(),
        '\0'..='\x1f' | '\x7f' if !"\t\n\r".contains(letter) => {
            format!("\\x{:02x}", u32::from(letter))
        }
        other => match other.escape_debug().to_string() {
            escaped if escaped.starts_with("\\u") => format!("\\u{:04x}", u32::from(other)),
            escaped => escaped,
        },
    };
    let quote = |word: &String| format!("\"{}\"", word.chars().map(letter).collect::<String>());
    let words: Vec<String> = words.iter().map(quote).collect();
    format!("[{}]", words.join(" "))
}

/// Returns the container ports in `80`, `80-82/udp` or `127.0.0.1:80:8080`.
fn exposed(text: &str) -> Option<Vec<String>> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, ""));
    let protocol = if protocol.is_empty() { "tcp" } else { protocol };
    let ports = ports.rsplit(':').next()?;
    // Unlike a container, an image may name port 0 and SCTP.
    let (first, last) = match ports {
        "0" => (0, 0),
        ports => port::parse_range(ports).ok()??,
    };
    let is_known = matches!(protocol, "tcp" | "udp" | "sctp");
    let ports = (first..=last)
        .map(|port| format!("{port}/{protocol}"))
        .collect();
    is_known.then_some(ports)
}

fn healthcheck(check: Option<&Healthcheck>) -> HealthcheckSettings {
    let Some(check) = check else {
        return HealthcheckSettings {
            test: vec!["NONE".into()],
            ..HealthcheckSettings::default()
        };
    };
    let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
    let test = match &check.command {
        CommandLine::Shell(line) => vec!["CMD-SHELL".into(), line.clone()],
        CommandLine::Exec(words) => std::iter::once("CMD".into()).chain(words.clone()).collect(),
    };
    HealthcheckSettings {
        test,
        interval: nanos(check.interval),
        timeout: nanos(check.timeout),
        start_period: nanos(check.start_period),
        start_interval: nanos(check.start_interval),
        retries: check.retries.into(),
    }
}

fn describe_healthcheck(settings: &HealthcheckSettings) -> String {
    let time = |nanos: u64| wharfie_syntax::value::format_duration(Duration::from_nanos(nanos));
    format!(
        "HEALTHCHECK {{Test:[{}] Interval:{} Timeout:{} StartPeriod:{} StartInterval:{} Retries:{}}}",
        settings.test.join(" "),
        time(settings.interval),
        time(settings.timeout),
        time(settings.start_period),
        time(settings.start_interval),
        settings.retries
    )
}
