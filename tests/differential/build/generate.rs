//! Generates a case from a seed: a context, a Dockerfile with up to three stages, and one edit for
//! each later round. The steps work on the files below `/t`.

use super::case::{BASE, Case, Client, Kind, Part, ROUNDS};
use super::tree::{SpecialFiles, Tree, Type};
use crate::intended::intended;
use crate::support::random::Random;

const SETTINGS: [&str; 28] = [
    "ARG A",
    "ARG A=default",
    "ARG B=${A:-unset}",
    "ARG G",
    "ENV A=env",
    "ENV B=${A}x C=\"two  words\"",
    "ENV B $A and more",
    "ENV A=new C=${A:+was-$A}",
    "ENV PATH=/opt:$PATH",
    "ENV C='$A' D=\\$B E=",
    "LABEL a=$A b=\"${B:-none}\"",
    "LABEL a=other \"x.y z\"=$G",
    "USER app",
    "USER 5:6",
    "USER root",
    "EXPOSE 80 53/udp",
    "EXPOSE 8000-8002/TCP",
    "VOLUME /tmp/v$A",
    "CMD echo $A",
    "CMD [\"a\", \"b c\"]",
    "ENTRYPOINT [\"env\"]",
    "ENTRYPOINT exec env",
    "ENTRYPOINT []",
    "SHELL [\"/bin/env\", \"C=shell\", \"sh\", \"-c\"]",
    "STOPSIGNAL SIGUSR1",
    "HEALTHCHECK --interval=90s --retries=2 CMD true",
    "HEALTHCHECK --timeout=1s --start-period=1h CMD [\"true\"]",
    "HEALTHCHECK NONE",
];
const OPTIONS: [&str; 5] = [
    "--label=a=option",
    "--build-arg=A=1",
    "--build-arg=A=",
    "--build-arg=B=2",
    "--build-arg=G=3",
];
const FLAGS: [&str; 4] = [
    "--chown=5:6",
    "--chown=7",
    "--chown=app",
    "--chown=app:staff",
];
/// dockerd 20.10 predates these flags, or the current meaning of `--chmod`.
const NEWER_FLAGS: [&str; 9] = [
    "--chmod=750",
    "--chmod=0644",
    "--chmod=4755",
    "--link",
    "--parents",
    "--exclude=a",
    "--exclude=**/b",
    "--chmod=u+x,o-r",
    "--chmod=a=rX",
];

pub(super) fn case(seed: u64) -> Case {
    let mut random = Random::new(seed);
    let suits_dockerd = random.happens(500);
    let clients = [
        Client::Wharfie,
        Client::Wharfie,
        Client::BuildKit,
        Client::Classic,
    ];
    let client = *random.pick(&clients);
    let mut generator = Generator {
        random,
        client,
        suits_dockerd,
        parts: Vec::new(),
        context: Tree::default(),
        archives: Vec::new(),
        stages: Vec::new(),
        edits: Vec::new(),
    };
    generator.context();
    generator.dockerfile();
    (1..ROUNDS).for_each(|round| generator.edit(round));
    Case {
        client,
        suits_dockerd,
        parts: generator.parts,
    }
}

struct Generator {
    random: Random,
    client: Client,
    suits_dockerd: bool,
    parts: Vec<Part>,
    context: Tree,
    /// The contents of the archives in the context.
    archives: Vec<Tree>,
    /// The files of the finished stages.
    stages: Vec<Tree>,
    /// The positions of the parts that an edit can switch on or off.
    edits: Vec<usize>,
}

impl Generator {
    fn context(&mut self) {
        self.context.special_files = self.special_files(false);
        for _ in 0..self.random.between(6, 16) {
            let command = self.context.change(&mut self.random);
            self.change_context(command, 0);
        }
        while !self.context.has_regular_files() {
            let command = self.context.create(&mut self.random);
            self.change_context(command, 0);
        }
        if self.random.happens(300) {
            let compress = self.random.pick(&["cat", "gzip"]);
            let command = format!("tar -c . | {compress} >/tmp/archive && mv /tmp/archive .");
            self.add(Kind::Context, command);
            self.archives.push(self.context.clone());
        }
        if self.random.happens(200) {
            let command = self.ignore_file();
            self.add(Kind::Context, command);
        }
    }

    fn ignore_file(&mut self) -> String {
        let path = self.context.pick(&mut self.random, |_| true);
        let patterns = [
            format!("'{path}'"),
            format!("'*/*' '!{path}'"),
            format!("'**/b' '!{path}'"),
            "'*/a*'".to_owned(),
        ];
        let mut patterns = self.random.pick(&patterns);
        // The classic client omits the excluded parents of an exception, so their modes are lost.
        let plain = format!("'{path}'");
        let loses_parents = self.client == Client::Classic && patterns.contains('!');
        // The exception may name a directory that is not excluded, while files in it are.
        let names_parent = patterns.contains("**") || patterns.contains('!') && !path.contains('/');
        let differs = names_parent && intended("build-ignore-exception");
        if self.suits_dockerd && (loses_parents || differs) {
            patterns = &plain;
        }
        // The classic client sends the Dockerfile under a random name, which it adds to this file.
        let itself = match self.client {
            Client::Classic => " .dockerignore",
            Client::Wharfie | Client::BuildKit => "",
        };
        format!("printf '%s\\n' {patterns}{itself} >.dockerignore")
    }

    fn dockerfile(&mut self) {
        self.add(Kind::Setting, "ARG G=global");
        for option in OPTIONS {
            self.offer(Kind::Option, option, 200);
        }
        let stages = *self.random.pick(&[1, 2, 2, 2, 3]);
        for number in 0..stages {
            self.stage(number, self.special_files(number + 1 == stages));
        }
        // Otherwise many edits of the context would not reach the image.
        if self.random.happens(600) {
            self.add(Kind::Step, "COPY . /t/context");
            self.flags();
        }
        self.offer(Kind::Setting, "ONBUILD RUN echo $A", 50);
    }

    /// With dockerd 20.10, `COPY` drops FIFOs and turns devices into empty files, and a socket
    /// outlives its step. The last stage is never copied.
    fn special_files(&self, is_last_stage: bool) -> SpecialFiles {
        match (self.suits_dockerd, is_last_stage) {
            (false, _) => SpecialFiles::All,
            (true, true) => SpecialFiles::NoSockets,
            (true, false) => SpecialFiles::None,
        }
    }

    fn stage(&mut self, number: usize, special_files: SpecialFiles) {
        let is_derived = number > 0 && self.random.happens(250);
        let (base, mut tree) = if is_derived {
            (format!("s{}", number - 1), self.stages[number - 1].clone())
        } else {
            (BASE.to_owned(), Tree::default())
        };
        tree.special_files = special_files;
        self.add(Kind::Step, format!("FROM {base} AS s{number}"));
        let steps = self.random.between(1, 4);
        // A stage is built only if a later one uses it.
        let uses_previous = (number > 0 && !is_derived).then(|| self.random.between(0, steps));
        for step in 0..steps {
            for _ in 0..self.random.index(3) {
                let setting = *self.random.pick(&SETTINGS);
                self.offer(Kind::Setting, setting, 700);
            }
            match self.random.index(20) {
                _ if uses_previous == Some(step) => self.copy(&mut tree, Some(number - 1)),
                _ if tree.files.is_empty() && self.random.happens(500) => self.run(&mut tree),
                0..=6 => self.copy(&mut tree, None),
                11 if number > 0 => self.copy(&mut tree, Some(0)),
                7 => self.workdir(&tree),
                8 | 9 if !self.archives.is_empty() => self.unpack(&mut tree),
                10 if !self.suits_dockerd => {
                    let path = tree.new_path(&mut self.random);
                    self.add(Kind::Step, format!("COPY <<END /t/{path}.txt\n$A\nEND"));
                    self.flags();
                }
                _ => self.run(&mut tree),
            }
        }
        if self.random.happens(750) {
            self.touch_up(&tree);
        }
        self.stages.push(tree);
    }

    /// Adds a step that only changes single properties of the files in earlier layers.
    fn touch_up(&mut self, tree: &Tree) {
        self.add(Kind::Step, "RUN cd /t");
        for _ in 0..8 {
            let command = tree.modify(&mut self.random);
            self.offer(Kind::Command, command, 500);
        }
    }

    fn run(&mut self, tree: &mut Tree) {
        self.add(Kind::Step, "RUN cd /t");
        let record = "echo \"$A,$B,$C,$G,$OLDPWD,$(id -u),$(id -G),$(umask)\" >>/t/log";
        self.offer(Kind::Command, record, 300);
        for _ in 0..self.random.between(4, 12) {
            let command = tree.change(&mut self.random);
            self.add(Kind::Command, command);
        }
        while !tree.has_regular_files() {
            let command = tree.create(&mut self.random);
            self.add(Kind::Command, command);
        }
    }

    fn workdir(&mut self, tree: &Tree) {
        let directory = tree.pick(&mut self.random, |kind| kind == Type::Directory);
        let path = match self.random.index(4) {
            0 if tree.kind(&directory) == Type::Directory => format!("/t/{directory}"),
            1 => "w$A".to_owned(),
            _ => "/t/w/x".to_owned(),
        };
        self.add(Kind::Step, format!("WORKDIR {path}"));
    }

    /// Adds a step that reads files of a stage or of the context.
    fn copy(&mut self, tree: &mut Tree, stage: Option<usize>) {
        let from = stage.map_or(&self.context, |stage| &self.stages[stage]);
        let random = &mut self.random;
        let source = if from.files.is_empty() || random.happens(550) {
            ".".to_owned()
        } else {
            // Many symlinks lead nowhere, and fail the build.
            let may_be_link = random.happens(300);
            from.pick(random, |kind| kind != Type::Symlink || may_be_link)
        };
        let mut target = match from.kind(&source) {
            Type::Directory if random.happens(500) => ".".to_owned(),
            _ => tree.new_path(random),
        };
        // A directory and another file cannot replace each other, so the build would fail.
        let collides = from.copied(&source, &target).iter().any(|(path, kind)| {
            let is_directory = |kind: &Type| *kind == Type::Directory;
            (tree.files.get(path)).is_some_and(|old| is_directory(old) != is_directory(kind))
        });
        let is_blocked = tree.files.contains_key(&target) && tree.kind(&target) != Type::Directory;
        if (collides || is_blocked && source == ".") && random.happens(850) {
            target = format!("new{}", self.parts.len());
            tree.files.insert(target.clone(), Type::Directory);
        }
        tree.files.extend(from.copied(&source, &target));
        let root = if stage.is_some() { "/t/" } else { "" };
        let from = stage.map(|stage| format!("from=s{stage}"));
        let is_misread = self.suits_dockerd && !source.is_ascii() && intended("build-mount-names");
        if random.happens(120) && !source.contains(' ') && !is_misread {
            let from = from.map(|from| format!(",{from}")).unwrap_or_default();
            // dockerd 20.10 leaves a mount point behind, and then cannot mount a file on it.
            let point = format!("/tmp/m{}", self.parts.len());
            let mount = format!("--mount=type=bind{from},source={root}{source},target={point}");
            let copy = format!("rm -rf /t/m && cp -a {point} /t/m");
            return self.add(Kind::Step, format!("RUN {mount} {copy}"));
        }
        let paths = match random.index(12) {
            0 => format!(r#""{root}*", "/t/all{}/""#, self.parts.len()),
            1 => format!(r#""{root}{source}", "{root}?/a*", "/t/{target}.d/""#),
            2 => format!(r#""{root}{source}", "relative$A/deep/""#),
            _ => format!(r#""{root}{source}", "/t/{target}""#),
        };
        let instruction = match from {
            Some(from) => format!("COPY --{from}"),
            None => random.pick(&["COPY", "COPY", "ADD"]).to_string(),
        };
        self.add(Kind::Step, format!("{instruction} [{paths}]"));
        self.flags();
    }

    fn unpack(&mut self, tree: &mut Tree) {
        let target = *self.random.pick(&[".", "unpacked"]);
        tree.files.extend(self.archives[0].copied(".", target));
        self.add(Kind::Step, format!("ADD archive /t/{target}"));
        // dockerd 20.10 ignores `--chown` when it unpacks an archive. Current versions apply it.
        if !self.suits_dockerd {
            self.flags();
        }
    }

    fn flags(&mut self) {
        let flag = *self.random.pick(&FLAGS);
        self.offer(Kind::Flag, flag, 350);
        let is_add = |part: &Part| part.text.starts_with("ADD");
        let is_add = self.parts.iter().rev().take(2).any(is_add);
        let flag = *self.random.pick(&NEWER_FLAGS);
        if !(self.suits_dockerd || is_add && flag == "--parents") {
            self.offer(Kind::Flag, flag, 500);
        }
    }

    /// Makes one small change, which a cache could overlook.
    fn edit(&mut self, round: usize) {
        let command = match self.random.index(20) {
            0..=7 => self.context.modify(&mut self.random),
            8 => self.context.change(&mut self.random),
            9 => self.ignore_file(),
            10..=15 => return self.switch(round, |kind| kind == Kind::Command),
            _ => return self.switch(round, |kind| kind != Kind::Command),
        };
        self.change_context(command, round);
    }

    fn change_context(&mut self, command: String, round: usize) {
        let sets_xattr = command.starts_with("files set");
        if !(self.suits_dockerd && sets_xattr && intended("build-context-attributes")) {
            self.push(Kind::Context, command, round..ROUNDS);
        }
    }

    /// Switches a part on or off from this round on. It prefers early parts, since more steps depend
    /// on them.
    fn switch(&mut self, round: usize, is_wanted: impl Fn(Kind) -> bool) {
        let mut edits = self.edits.clone();
        edits.retain(|index| is_wanted(self.parts[*index].kind));
        let [one, other] = [(); 2].map(|()| self.random.index(edits.len()));
        let Some(part) = edits.get(one.min(other)).map(|it| &mut self.parts[*it]) else {
            return;
        };
        if part.rounds.contains(&round) {
            part.rounds.end = round;
        } else {
            part.rounds = round..ROUNDS;
        }
    }

    fn add(&mut self, kind: Kind, text: impl Into<String>) {
        self.push(kind, text, 0..ROUNDS);
    }

    /// Adds a part that an edit can switch, and that is on at first with this probability.
    fn offer(&mut self, kind: Kind, text: impl Into<String>, per_mille: u64) {
        self.edits.push(self.parts.len());
        let is_on = self.random.happens(per_mille);
        self.push(kind, text, 0..if is_on { ROUNDS } else { 0 });
    }

    fn push(&mut self, kind: Kind, text: impl Into<String>, rounds: std::ops::Range<usize>) {
        let text = text.into();
        self.parts.push(Part { kind, text, rounds });
    }
}
