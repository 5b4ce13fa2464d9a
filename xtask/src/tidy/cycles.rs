//! Check of the imports between modules of a crate: files in different directories must not depend
//! on each other in a cycle.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, Result};
use syn::visit::{self, Visit};
use syn::{Attribute, Item, UseTree};

use super::Violation;
use crate::tools;

/// Path of a module, relative to the root of its crate.
type Module = Vec<String>;

/// Directories that contain one crate each.
const CRATES: &[&str] = &["agent", "operator", "xtask"];

/// Maximum number of re-exports that are followed for one import.
const REEXPORTS_MAX: usize = 8;

pub(super) fn check() -> Result<Vec<Violation>> {
    let root = tools::root();
    let mut dirs: Vec<_> = CRATES.iter().map(|name| root.join(name)).collect();
    dirs.extend(tools::library_dirs()?);
    dirs.sort();
    let mut violations = Vec::new();
    for dir in dirs {
        let mut modules = BTreeMap::new();
        read(&dir.join("src"), &Vec::new(), &mut modules)?;
        let rendered = dir.strip_prefix(&root).unwrap_or(&dir).display().to_string();
        violations.extend(
            cycles(&modules)
                .into_iter()
                .map(|cycle| format!("{rendered}: {cycle}; move what both need below them")),
        );
    }
    Ok(violations)
}

/// Imports of a module from its own crate.
#[derive(Default)]
struct Imports {
    module: Module,
    used: Vec<Module>,
    /// Re-exported names and their origins.
    reexports: BTreeMap<String, Module>,
}

impl Imports {
    /// Returns the absolute path; `None` for other crates.
    fn resolve(&self, path: &[String]) -> Option<Module> {
        let mut rest = path;
        let mut base = match rest.first()?.as_str() {
            "crate" => Vec::new(),
            "self" | "super" => self.module.clone(),
            _ => return None,
        };
        if rest[0] != "super" {
            rest = &rest[1..];
        }
        while rest.first().is_some_and(|part| part == "super") {
            base.pop();
            rest = &rest[1..];
        }
        base.extend_from_slice(rest);
        Some(base)
    }

    fn add_use(&mut self, tree: &UseTree, before: &[String], is_public: bool) {
        let mut path = before.to_vec();
        match tree {
            UseTree::Path(part) => {
                path.push(part.ident.to_string());
                self.add_use(&part.tree, &path, is_public);
            }
            UseTree::Group(group) => {
                group.items.iter().for_each(|tree| self.add_use(tree, before, is_public));
            }
            UseTree::Name(name) => {
                self.add_name(path, &name.ident.to_string(), &name.ident.to_string(), is_public);
            }
            UseTree::Rename(name) => {
                self.add_name(path, &name.ident.to_string(), &name.rename.to_string(), is_public);
            }
            UseTree::Glob(_) => self.used.extend(self.resolve(&path)),
        }
    }

    fn add_name(&mut self, mut path: Module, name: &str, rendered: &str, is_public: bool) {
        if name != "self" {
            path.push(name.to_owned());
        }
        let resolved = self.resolve(&path);
        if is_public {
            // The path starts with a child module.
            let target =
                resolved.unwrap_or_else(|| self.module.iter().cloned().chain(path).collect());
            self.reexports.insert(rendered.to_owned(), target);
        } else {
            self.used.extend(resolved);
        }
    }
}

fn is_test(attributes: &[Attribute]) -> bool {
    attributes
        .iter()
        .any(|attribute| attribute.path().is_ident("cfg") && quoted(attribute).contains("test"))
}

fn quoted(attribute: &Attribute) -> String {
    attribute.meta.require_list().map(|list| list.tokens.to_string()).unwrap_or_default()
}

impl<'ast> Visit<'ast> for Imports {
    fn visit_item(&mut self, item: &'ast Item) {
        match item {
            Item::Mod(module) if is_test(&module.attrs) => {}
            Item::Use(item) => {
                let is_public = !matches!(item.vis, syn::Visibility::Inherited);
                self.add_use(&item.tree, &[], is_public);
            }
            item => visit::visit_item(self, item),
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let parts: Vec<String> =
            path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        if parts.len() > 1 {
            self.used.extend(self.resolve(&parts));
        }
        visit::visit_path(self, path);
    }
}

/// Reads the modules in a directory, except tests.
fn read(dir: &Path, module: &Module, modules: &mut BTreeMap<Module, Imports>) -> Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let stem = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        if stem.contains("test") || stem == "simulation" {
            continue;
        }
        let mut module = module.clone();
        if !["lib", "main", "mod"].contains(&stem.as_str()) {
            module.push(stem);
        }
        if path.is_dir() {
            read(&path, &module, modules)?;
        } else if path.extension().is_some_and(|kind| kind == "rs") {
            let file = syn::parse_file(&std::fs::read_to_string(&path)?)
                .with_context(|| path.display().to_string())?;
            let mut imports = Imports { module: module.clone(), ..Imports::default() };
            imports.visit_file(&file);
            modules.insert(module, imports);
        }
    }
    Ok(())
}

/// Returns the module that defines the item at a path.
fn owner(modules: &BTreeMap<Module, Imports>, path: &Module) -> Option<Module> {
    let mut path = path.clone();
    for _ in 0..REEXPORTS_MAX {
        let length =
            (0..=path.len()).rev().find(|length| modules.contains_key(&path[..*length]))?;
        let module = &modules[&path[..length]];
        match path.get(length).and_then(|name| module.reexports.get(name)) {
            Some(target) => path = target.iter().chain(&path[length + 1..]).cloned().collect(),
            None => return Some(path[..length].to_vec()),
        }
    }
    None
}

/// Returns one message for each pair of directories whose modules depend on each other.
fn cycles(modules: &BTreeMap<Module, Imports>) -> BTreeSet<String> {
    let edges: BTreeMap<&Module, BTreeSet<Module>> = modules
        .iter()
        .map(|(module, imports)| {
            let owners = imports.used.iter().filter_map(|path| owner(modules, path));
            (module, owners.filter(|owner| owner != module && !owner.is_empty()).collect())
        })
        .collect();
    let mut found = BTreeSet::new();
    for start in modules.keys().filter(|module| !module.is_empty()) {
        let mut reached = BTreeSet::new();
        let mut next: Vec<&Module> = edges[start].iter().collect();
        while let Some(module) = next.pop() {
            if reached.insert(module) {
                next.extend(&edges[module]);
            }
        }
        // Each cycle is found from all of its modules, but only reported for the first one by name.
        for other in reached
            .iter()
            .filter(|other| dir(modules, other) != dir(modules, start) && start < *other)
        {
            if edges.get(*other).is_some_and(|_| reaches(&edges, other, start)) {
                found.insert(format!(
                    "{} and {} depend on each other",
                    start.join("::"),
                    other.join("::")
                ));
            }
        }
    }
    found
}

fn reaches(edges: &BTreeMap<&Module, BTreeSet<Module>>, from: &Module, to: &Module) -> bool {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        if module == to {
            return true;
        }
        if seen.insert(module) {
            next.extend(&edges[module]);
        }
    }
    false
}

/// Returns the top-level directory of a module. A file `x.rs` belongs to the directory `x` if it
/// exists.
fn dir<'m>(modules: &BTreeMap<Module, Imports>, module: &'m Module) -> &'m str {
    let first = module.first().map_or("", String::as_str);
    let has_dir = modules.keys().any(|other| other.len() > 1 && other[0] == first);
    if has_dir { first } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn crate_of(files: &[(&str, &str)]) -> BTreeMap<Module, Imports> {
        let read = |(path, text): &(&str, &str)| {
            let module: Module =
                path.split("::").filter(|part| !part.is_empty()).map(str::to_owned).collect();
            let mut imports = Imports { module: module.clone(), ..Imports::default() };
            imports.visit_file(&syn::parse_file(text).unwrap());
            (module, imports)
        };
        files.iter().map(read).collect()
    }

    #[test]
    fn only_cycles_between_dirs_are_found() {
        let mut files = vec![
            ("", "pub use http::Reply;"),
            ("http", "pub use reply::Reply; use crate::store::Store;"),
            ("http::reply", "use super::Other; pub struct Reply;"),
            ("store", "use crate::config;"),
            ("config", "use crate::store; #[cfg(test)] mod tests { use crate::http; }"),
        ];
        assert_eq!(cycles(&crate_of(&files)), BTreeSet::new());
        files[2].1 = "pub struct Reply;";
        files[3].1 = "fn answer() -> crate::Reply { crate::Reply }";
        let text = "http and store depend on each other";
        assert!(cycles(&crate_of(&files)).is_empty(), "the reply itself needs no store");
        files[2].1 = "use super::Other;";
        files[3].1 = "use crate::http::Other;";
        assert!(cycles(&crate_of(&files)).contains(text), "{:?}", cycles(&crate_of(&files)));
    }
}
