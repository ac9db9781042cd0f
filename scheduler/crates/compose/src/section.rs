//! The top-level sections of a Compose file whose entries have names.

/// The sections whose entries services refer to by name, besides `services`.
pub(super) const SECTIONS: [&str; 5] = ["networks", "volumes", "secrets", "configs", "models"];

/// Returns the noun for an entry of the section, for messages.
pub(super) fn singular(section: &str) -> Option<&'static str> {
    Some(match section {
        "services" => "service",
        "networks" => "network",
        "volumes" => "volume",
        "secrets" => "secret",
        "configs" => "config",
        _ => return None,
    })
}
