//! The options of the `journald` and `syslog` log drivers, which forward a container's output to
//! another program.
//!
//! Options from Compose files, the Engine API and node settings are all validated here.
//!
//! Source: Docker's manual, "Journald logging driver", "Syslog logging driver" and "Customize log
//! driver output".

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::{FuncMap, TemplateError, Value, ValueFunc};
use serde::{Deserialize, Serialize};

use crate::go_template;
use crate::template_budget::{self, ExecutionError};

/// The node's own process expands the tag, and every message repeats it.
const MAX_TAG_BYTES: usize = 16 << 10;

/// The receiver of a container's output.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogDestination {
    Journald,
    Syslog {
        address: SyslogAddress,
        /// 0 to 23 (RFC 5424, 6.2.1).
        facility: u8,
        format: SyslogFormat,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyslogAddress {
    /// The path of a datagram or stream socket.
    Unix(String),
    /// `HOST:PORT`
    Udp(String),
    /// `HOST:PORT`
    Tcp(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyslogFormat {
    /// The format that syslog(3) writes: RFC 3164 without a hostname.
    Local,
    Rfc3164,
    Rfc5424,
    Rfc5424Micro,
}

/// An option with a value that its driver cannot use.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid log option `{name}`: {reason}")]
pub struct LogOptionError {
    pub name: &'static str,
    pub reason: String,
}

/// The container data available to the template in the `tag` option.
#[derive(Debug, Default)]
pub struct TagValues<'a> {
    pub id: &'a str,
    pub name: &'a str,
    pub image_id: &'a str,
    pub image_name: &'a str,
    /// The node's hostname.
    pub hostname: &'a str,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// `NAME=value`
    pub environment: Vec<String>,
    pub labels: BTreeMap<String, String>,
}

type Options = BTreeMap<String, String>;

/// Facility names in numeric order. 12 to 15 have no names in syslog(3).
const FACILITIES: [&str; 12] = [
    "kern", "user", "mail", "daemon", "auth", "syslog", "lpr", "news", "uucp", "cron", "authpriv",
    "ftp",
];
const LOCAL0: u8 = 16;

/// Returns the options that take effect for a driver, in addition to the log file options.
pub fn option_names(driver: &str) -> &'static [&'static str] {
    match driver {
        "journald" => &["tag", "labels", "env"],
        "syslog" => &["tag", "syslog-address", "syslog-facility", "syslog-format"],
        "" | "json-file" | "local" => &["labels", "env"],
        _ => &[],
    }
}

pub fn forwards(driver: &str) -> bool {
    matches!(driver, "journald" | "syslog")
}

/// Returns the labels and variables selected by the `labels` and `env` options.
pub fn attributes<'a>(
    options: &'a Options,
    labels: &'a BTreeMap<String, String>,
    environment: &'a BTreeMap<String, Option<String>>,
) -> BTreeMap<&'a str, &'a str> {
    let named = |option| {
        options
            .get(option)
            .into_iter()
            .flat_map(|names| names.split(','))
    };
    let variables =
        named("env").filter_map(|name| Some((name, environment.get(name)?.as_deref()?)));
    named("labels")
        .filter_map(|name| Some((name, labels.get(name)?.as_str())))
        .chain(variables)
        .collect()
}

/// Returns whether a `journald` or `syslog` option has no effect.
pub fn ignores(driver: &str, option: &str) -> bool {
    let names = option_names(driver);
    forwards(driver) && !names.contains(&option) && !matches!(option, "max-size" | "max-file")
}

/// Checks the options of a driver. Returns `None` for a driver that forwards nothing.
///
/// # Errors
///
/// Returns the first invalid option.
pub fn destination(
    driver: &str,
    options: &Options,
) -> Result<Option<LogDestination>, LogOptionError> {
    let destination = match driver {
        "journald" => LogDestination::Journald,
        "syslog" => LogDestination::Syslog {
            address: option(options, "syslog-address", "unix:///dev/log", parse_address)?,
            facility: option(options, "syslog-facility", "daemon", parse_facility)?,
            format: option(options, "syslog-format", "", parse_format)?,
        },
        _ => return Ok(None),
    };
    // A template may slice a value.
    let text = &"0".repeat(64);
    let example = TagValues {
        id: text,
        name: text,
        image_id: text,
        image_name: text,
        hostname: text,
        ..TagValues::default()
    };
    tag(options, &example)?;
    Ok(Some(destination))
}

/// The fields that the `tag` template can use, with Docker's names.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TagFields<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    #[serde(rename = "FullID")]
    full_id: &'a str,
    name: &'a str,
    #[serde(rename = "ImageID")]
    image_id: &'a str,
    #[serde(rename = "ImageFullID")]
    image_full_id: &'a str,
    image_name: &'a str,
    daemon_name: &'a str,
    hostname: &'a str,
    command: String,
    #[serde(rename = "ContainerID")]
    container_id: &'a str,
    container_name: String,
    #[serde(rename = "ContainerImageID")]
    container_image_id: &'a str,
    container_image_name: &'a str,
    container_entrypoint: &'a str,
    container_args: &'a [String],
    container_env: &'a [String],
    container_labels: &'a BTreeMap<String, String>,
}

/// Returns the name under which a container's lines appear: its short id, unless the `tag` option
/// is set.
///
/// # Errors
///
/// Returns [`LogOptionError`] for an invalid template.
pub fn tag(options: &Options, values: &TagValues<'_>) -> Result<String, LogOptionError> {
    let image_hash = values.image_id.trim_start_matches("sha256:");
    let fields = TagFields {
        id: values.id.get(..12).unwrap_or_default(),
        full_id: values.id,
        name: values.name,
        image_id: image_hash.get(..12).unwrap_or_default(),
        image_full_id: values.image_id,
        image_name: values.image_name,
        daemon_name: "wharfie",
        hostname: values.hostname,
        command: values.command.join(" "),
        container_id: values.id,
        container_name: format!("/{}", values.name),
        container_image_id: values.image_id,
        container_image_name: values.image_name,
        container_entrypoint: values.command.first().map_or("", String::as_str),
        container_args: values.command.get(1..).unwrap_or_default(),
        container_env: &values.environment,
        container_labels: &values.labels,
    };
    option(options, "tag", "{{.ID}}", |text| {
        let data = gotmpl::to_value(&fields).map_err(|error| error.to_string())?;
        let tag = template_budget::execute(text, tag_functions(), &data, MAX_TAG_BYTES);
        tag.map_err(|error| match error {
            ExecutionError::Syntax(mistake) => mistake.message,
            ExecutionError::Failed(_) | ExecutionError::OverBudget(_) => error.to_string(),
        })
    })
}

fn tag_functions() -> FuncMap {
    let function = |name: &'static str, apply: fn(&[Value]) -> Option<String>| {
        let function: ValueFunc = Arc::new(move |args| {
            let text = apply(args)
                .ok_or_else(|| TemplateError::Exec(format!("wrong arguments for {name}")))?;
            Ok(Value::String(text.into()))
        });
        (name.to_owned(), function)
    };
    // A label that the container does not have is empty.
    let index: ValueFunc = Arc::new(|args| go_template::index(args, &Value::String("".into())));
    FuncMap::from([
        ("index".to_owned(), index),
        function("lower", |args| {
            Some(args.first()?.to_string().to_lowercase())
        }),
        function("upper", |args| {
            Some(args.first()?.to_string().to_uppercase())
        }),
        function("truncate", |args| {
            let length = args.get(1)?.to_string().parse().ok()?;
            Some(args.first()?.to_string().chars().take(length).collect())
        }),
    ])
}

fn option<T>(
    options: &Options,
    name: &'static str,
    default: &str,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<T, LogOptionError> {
    let text = options.get(name).filter(|text| !text.is_empty());
    parse(text.map_or(default, String::as_str)).map_err(|reason| LogOptionError { name, reason })
}

fn parse_address(text: &str) -> Result<SyslogAddress, String> {
    let address = match text.split_once("://") {
        Some(("unix" | "unixgram", path)) if path.starts_with('/') => {
            Some(SyslogAddress::Unix(path.to_owned()))
        }
        Some(("udp", host)) => with_port(host).map(SyslogAddress::Udp),
        Some(("tcp", host)) => with_port(host).map(SyslogAddress::Tcp),
        Some(("tcp+tls", _)) => {
            return Err(
                "TLS is not supported: send to a syslog daemon on the host, and let it encrypt"
                    .to_owned(),
            );
        }
        _ => None,
    };
    address.ok_or_else(|| {
        format!("`{text}` is not one of `udp://HOST:PORT`, `tcp://HOST:PORT` or `unix:///PATH`")
    })
}

fn with_port(address: &str) -> Option<String> {
    let (host, port): (&str, u16) = match address.rsplit_once(':') {
        Some((host, port)) if !address.ends_with(']') => (host, port.parse().ok()?),
        _ => (address, 514),
    };
    (!host.is_empty()).then(|| format!("{host}:{port}"))
}

fn parse_facility(text: &str) -> Result<u8, String> {
    let named = (0..)
        .zip(FACILITIES)
        .find_map(|(number, name)| (name == text).then_some(number));
    let local = || LOCAL0.checked_add(text.strip_prefix("local")?.parse().ok()?);
    (named.or_else(local).or_else(|| text.parse().ok()))
        .filter(|number| *number < 24)
        .ok_or_else(|| {
            format!(
                "`{text}` is not one of {}, local0 to local7",
                FACILITIES.join(", ")
            )
        })
}

fn parse_format(text: &str) -> Result<SyslogFormat, String> {
    match text {
        "" => Ok(SyslogFormat::Local),
        "rfc3164" => Ok(SyslogFormat::Rfc3164),
        "rfc5424" => Ok(SyslogFormat::Rfc5424),
        "rfc5424micro" => Ok(SyslogFormat::Rfc5424Micro),
        _ => Err(format!(
            "`{text}` is not one of rfc3164, rfc5424, rfc5424micro"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(name: &str, value: &str, expected: &str) {
        let shown = match destination("syslog", &[(name.to_owned(), value.to_owned())].into()) {
            Ok(destination) => format!("{destination:?}"),
            Err(error) => error.to_string(),
        };
        assert!(shown.contains(expected), "{shown}");
    }

    #[test]
    fn option_defaults_match_docker() {
        check("tag", "", r#"Unix("/dev/log"), facility: 3, format: Local"#);
        check("syslog-address", "udp://logs", r#"Udp("logs:514")"#);
        check("syslog-address", "tcp://[::1]", r#"Tcp("[::1]:514")"#);
        check("syslog-address", "tcp://[::1]:9", r#"Tcp("[::1]:9")"#);
        check("syslog-facility", "local7", "facility: 23");
    }

    #[test]
    fn a_tag_can_refer_to_the_container_and_its_host() {
        let values = TagValues {
            name: "web",
            hostname: "Host1",
            labels: [("a".to_owned(), "blue".to_owned())].into(),
            ..TagValues::default()
        };
        for (text, expected) in [
            ("{{lower .Hostname}}{{.ContainerName}}", "host1/web"),
            (r#"{{index .ContainerLabels "a" | upper}}"#, "BLUE"),
            (r#"{{index .ContainerLabels "b"}}"#, ""),
            ("{{truncate .Name 2}}", "we"),
        ] {
            check("tag", text, "Syslog");
            let options = [("tag".to_owned(), text.to_owned())].into();
            assert_eq!(tag(&options, &values).unwrap(), expected);
        }
    }

    #[test]
    fn invalid_options_are_named() {
        check("syslog-address", "logs:514", "`logs:514` is not one of");
        check("syslog-address", "udp://logs:x", "is not one of");
        check("syslog-address", "tcp+tls://logs", "TLS is not supported");
        check("syslog-facility", "local255", "`local255` is not one of");
        check("syslog-format", "json", "`json` is not one of");
        check("tag", "{{.Other}}", "invalid log option `tag`");
    }
}
