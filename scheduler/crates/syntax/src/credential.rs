//! Recognizes the names of variables, labels and options that usually hold credentials.

/// These count anywhere in a name: `PGPASSWORD`.
const PARTS: [&str; 9] = [
    "PASSWORD",
    "PASSWD",
    "PASSPHRASE",
    "SECRET",
    "TOKEN",
    "CREDENTIAL",
    "APIKEY",
    "ACCESSKEY",
    "PRIVATEKEY",
];

/// These count only at the end: `DB_PASS` and `--requirepass`, but not `PASSIVE_PORTS`.
const ENDINGS: [&str; 5] = ["PASS", "PWD", "KEY", "AUTH", "SALT"];

/// Returns whether a value with this name is likely to be a credential. When in doubt, it is.
pub fn is_credential_name(name: &str) -> bool {
    let letters = name.to_uppercase().replace(['_', '-', '.'], "");
    // `DB_PASSWORD_FILE` holds a path.
    PARTS.iter().any(|part| letters.contains(part)) && !letters.ends_with("FILE")
        || ENDINGS.iter().any(|ending| letters.ends_with(ending))
}
