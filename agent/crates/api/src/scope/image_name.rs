//! The names under which a scope's builds are stored.
//!
//! ```text
//! shop-web                    ─► stack.invalid/shop/shop-web:latest
//! example.com:5000/shop/web:2 ─► stack.invalid/shop/example.com_5000/shop/web:2
//! ```
//!
//! A node has one namespace for images, and no prefix is safe in it: `shop-admin-web` is the default name in two
//! stacks. With a namespace of its own, a scope may use any tag, and replaces nobody else's image.
//! Definitions keep the name from the Compose file, and their pins have this one.

use wharfie_image::{ImageError, Reference};

/// No registry can have this name (RFC 6761, section 6.4).
pub(crate) const REGISTRY: &str = "stack.invalid";

/// Returns the name of a scope's build for a stack. The result maps to itself.
///
/// # Errors
///
/// Returns [`ImageError`] if the name is invalid, or becomes too long.
pub(crate) fn of(stack: &str, name: &str) -> Result<String, ImageError> {
    let name: Reference = name.parse()?;
    let prefix = format!("{REGISTRY}/{stack}/");
    let repository = name.familiar_repository();
    let path = repository.strip_prefix(&prefix).unwrap_or(&repository);
    let path = path.to_ascii_lowercase().replace(':', "_");
    let own = match (name.digest(), name.tag()) {
        (Some(digest), _) => format!("{prefix}{path}@{digest}"),
        (None, tag) => format!("{prefix}{path}:{}", tag.unwrap_or("latest")),
    };
    let _: Reference = own.parse()?;
    Ok(own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(name: &str, expected: &str) {
        let own = of("shop", name).unwrap();
        assert_eq!(own, format!("stack.invalid/shop/{expected}"));
        assert_eq!(of("shop", &own).unwrap(), own);
    }

    #[test]
    fn every_name_stays_in_the_namespace_of_the_stack() {
        check("shop-web", "shop-web:latest");
        check("docker.io/library/nginx:1.27", "nginx:1.27");
        check("example.com:5000/web:2", "example.com_5000/web:2");
        check("stack.invalid/bank/web", "stack.invalid/bank/web:latest");
    }
}
