//! Finds the paths that one source file refers to, outside of its tests.

use std::collections::{BTreeMap, BTreeSet};

use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, ItemMod, ItemUse, Macro, Token, UseTree, Visibility};

/// The segments of a path such as `super::store::ContentStore`.
pub(crate) type Segments = Vec<String>;

#[derive(Default)]
pub(crate) struct Imports {
    /// The path behind each name that a `use` declares, including re-exports.
    pub(crate) names: BTreeMap<String, Segments>,
    /// The paths in the code and in private `use` declarations. A re-export alone is not a use.
    pub(crate) used: BTreeSet<Segments>,
}

impl Imports {
    pub(crate) fn parse(source: &str) -> syn::Result<Self> {
        let mut imports = Self::default();
        imports.visit_file(&syn::parse_file(source)?);
        Ok(imports)
    }
}

impl Visit<'_> for Imports {
    fn visit_item_mod(&mut self, item: &ItemMod) {
        if !is_for_tests(&item.attrs) {
            visit::visit_item_mod(self, item);
        }
    }

    fn visit_item_use(&mut self, item: &ItemUse) {
        if is_for_tests(&item.attrs) {
            return;
        }
        for (name, path) in flatten(&item.tree, &[]) {
            if matches!(item.vis, Visibility::Inherited) {
                self.used.insert(path.clone());
            }
            self.names.insert(name, path);
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let segments = path.segments.iter().map(|part| part.ident.to_string());
        self.used.insert(segments.collect());
        visit::visit_path(self, path);
    }

    /// Visits the arguments of macros that take expressions, such as `format!` and `vec!`.
    fn visit_macro(&mut self, call: &Macro) {
        self.visit_path(&call.path);
        let arguments = call.parse_body_with(Punctuated::<Expr, Token![,]>::parse_terminated);
        for argument in arguments.iter().flatten() {
            self.visit_expr(argument);
        }
    }
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let condition = attribute.parse_args::<syn::Ident>();
        attribute.path().is_ident("cfg") && condition.is_ok_and(|name| name == "test")
    })
}

/// Returns each name that a `use` declares, with its full path.
fn flatten(tree: &UseTree, prefix: &[String]) -> Vec<(String, Segments)> {
    let path_to = |last: String| match last.as_str() {
        "self" if !prefix.is_empty() => prefix.to_vec(),
        _ => [prefix, &[last]].concat(),
    };
    match tree {
        UseTree::Path(parent) => flatten(&parent.tree, &path_to(parent.ident.to_string())),
        UseTree::Group(group) => (group.items.iter())
            .flat_map(|item| flatten(item, prefix))
            .collect(),
        UseTree::Name(item) => {
            let path = path_to(item.ident.to_string());
            vec![(path.last().unwrap().clone(), path)]
        }
        UseTree::Rename(item) => vec![(item.rename.to_string(), path_to(item.ident.to_string()))],
        UseTree::Glob(_) => vec![("*".to_owned(), path_to("*".to_owned()))],
    }
}
