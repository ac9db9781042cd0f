//! `extends`: bases a service on the configuration of another service, possibly in another file.
//!
//! Only that service, and the services that it extends in turn, are loaded from the other file. The
//! rest of the file is ignored, even if it is invalid.

use std::path::Path;
use std::rc::Rc;

use wharfie_syntax::diagnostic::Span;
use wharfie_syntax::suggest::nearest;

use super::{Assembler, MAX_CHAIN_LEN, Scope};
use crate::checker::PathSegment;
use crate::diagnostic::Owner;
use crate::document::{Entry, Map, Node, Text, Value};
use crate::merge::merge;
use crate::schema::service::SERVICE;

/// A service in a file, to be loaded with the services that it extends.
struct ServiceRef<'a> {
    file: &'a Path,
    directory: &'a Path,
    /// The services of the file: interpolated and checked for the project's own files, as written for
    /// others.
    services: &'a Map,
    is_own_file: bool,
    name: &'a str,
    /// The `extends` that refers to the service, and the name of the service that has it.
    referrer: Option<(Span, &'a str)>,
}

impl Assembler<'_> {
    pub(super) fn extend_services(&mut self, document: &mut Node, file: &Path, scope: &Scope) {
        let extends = |entry: &Entry| entry.node.get("extends").is_some();
        let Some(services) = document
            .get("services")
            .and_then(Node::as_map)
            .filter(|services| services.values().any(extends))
            .cloned()
        else {
            return;
        };
        for (name, entry) in &services {
            if entry.node.get("extends").is_none() {
                continue;
            }
            let service = ServiceRef {
                file,
                directory: &scope.directory,
                services: &services,
                is_own_file: true,
                name,
                referrer: None,
            };
            self.problems.set_owner(Owner::new("services", name));
            let extended = self.load_service(&service, scope, &mut Vec::new());
            self.problems.set_owner(None);
            let services = document.get_mut("services").and_then(Node::as_map_mut);
            if let (Some(node), Some(services)) = (extended, services) {
                // The key keeps the span of the service in this file.
                let key = entry.key;
                services.insert(name.clone(), Entry { key, node });
            }
        }
    }

    /// Loads a service, merged over the services that it extends. `chain` holds the services
    /// traversed to reach it.
    fn load_service(
        &mut self,
        service: &ServiceRef<'_>,
        scope: &Scope,
        chain: &mut Vec<String>,
    ) -> Option<Node> {
        let entry = service.services.get(service.name)?;
        if let Some((reference, by)) = service.referrer {
            self.problems.add_extends(entry.node.span, reference, by);
        }
        let path = vec![
            PathSegment::Key("services".into()),
            PathSegment::Key(service.name.into()),
        ];
        let mut node = entry.node.clone();
        if !service.is_own_file {
            self.interpolate(&mut node, scope);
        }
        let mut node = self.check(&SERVICE, node, service.directory, scope, path);
        self.check_service_paths(&node);
        let Some(extends) = node.remove("extends") else {
            return Some(node);
        };
        let link = format!("`{}` of {}", service.name, service.file.display());
        if chain.contains(&link) || chain.len() >= MAX_CHAIN_LEN {
            chain.push(link);
            let title = format!("services extend each other: {}", chain.join(" → "));
            self.problems.error(extends.key, title);
            return Some(node);
        }
        chain.push(link);
        let base = self.load_base(service, &extends, scope, chain);
        chain.pop();
        match base {
            Some(base) => Some(merge(&SERVICE, base, node)),
            None => Some(node),
        }
    }

    /// Loads the service that `extends` of `service` refers to.
    fn load_base(
        &mut self,
        service: &ServiceRef<'_>,
        extends: &Entry,
        scope: &Scope,
        chain: &mut Vec<String>,
    ) -> Option<Node> {
        let Some((name, span)) = extends
            .node
            .get("service")
            .and_then(|name| Some((name.as_str()?, name.span)))
        else {
            self.problems
                .error(extends.key, "`extends` has no `service`")
                .set_help("name the service to extend: `service: NAME`");
            return None;
        };
        let referrer = Some((span, service.name));
        let Some((file, file_span)) = extends
            .node
            .get("file")
            .and_then(|file| Some((file.as_str()?, file.span)))
        else {
            if !service.services.contains_key(name) {
                self.report_missing_base(name, span, service.file, service.services);
                return None;
            }
            if service.is_own_file {
                self.problems.inherit_unset_errors(name);
            }
            let base = ServiceRef {
                name,
                referrer,
                ..*service
            };
            return self.load_service(&base, scope, chain);
        };
        let file = self.resolve_file(file, file_span)?;
        let services = self.services_of(&file, file_span)?;
        if !services.contains_key(name) {
            self.report_missing_base(name, span, &file, &services);
            return None;
        }
        let base = ServiceRef {
            file: &file,
            directory: file.parent().unwrap_or(&file),
            services: &services,
            is_own_file: false,
            name,
            referrer,
        };
        self.load_service(&base, scope, chain)
    }

    /// Returns the services of another file as written. A file is read once, even if several services refer
    /// to it.
    fn services_of(&mut self, file: &Path, reference: Span) -> Option<Rc<Map>> {
        if let Some(services) = self.extended_files.get(file) {
            return Some(Rc::clone(services));
        }
        if self.is_exhausted {
            return None;
        }
        let text = self.read(file, Some(reference))?;
        let mut services = Map::default();
        for mut document in self.parse_text(file, &text).documents {
            let section = document.remove("services").map(|entry| entry.node.value);
            if let Some(Value::Map(section)) = section {
                services.extend(*section);
            }
        }
        let services = Rc::new(services);
        self.extended_files
            .insert(file.to_owned(), Rc::clone(&services));
        Some(services)
    }

    fn report_missing_base(&mut self, name: &str, span: Span, file: &Path, services: &Map) {
        let title = format!("{} has no service `{name}` to extend", file.display());
        let diagnostic = self.problems.error(span, title);
        if let Some(similar) = nearest(name, services.keys().map(Text::as_str)) {
            diagnostic.set_help(format!("did you mean `{similar}`?"));
        }
    }
}
