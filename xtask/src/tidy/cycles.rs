//! Check of the imports between modules of a crate: files in different directories must not depend
//! on each other in a cycle, and no cycle may have more than three files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context as _, Result};
use syn::visit::{self, Visit};
use syn::{Attribute, Item, UseTree};

use super::violation::Violation;
use crate::tools;

/// Path of a module, relative to the root of its crate.
type Module = Vec<String>;

/// Directories that contain one crate each.
const CRATES: &[&str] = &["agent", "operator", "xtask"];

/// Maximum number of re-exports that are followed for one import.
const REEXPORTS_MAX: usize = 8;

/// Maximum number of files that may depend on each other.
const CYCLE_FILES_MAX: usize = 3;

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
                .chain(large_cycles(&modules))
                .map(|cycle| format!("{rendered}: {cycle}; move what they share below them")),
        );
    }
    Ok(violations)
}

/// Imports of a module from its own crate.
#[derive(Default)]
struct Imports {
    module: Module,
    used: Vec<Module>,
    /// Other paths. They may start with a child module or with a re-exported name.
    relative: Vec<Module>,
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

    fn add_path(&mut self, path: &[String]) {
        match self.resolve(path) {
            Some(resolved) => self.used.push(resolved),
            None => self.relative.push(path.to_vec()),
        }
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
        if is_public {
            let resolved = self.resolve(&path);
            // The path starts with a child module.
            let target =
                resolved.unwrap_or_else(|| self.module.iter().cloned().chain(path).collect());
            self.reexports.insert(rendered.to_owned(), target);
        } else {
            self.add_path(&path);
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
        // A single name in lower case is usually a variable.
        if parts.len() > 1 || parts.iter().any(|name| name.starts_with(char::is_uppercase)) {
            self.add_path(&parts);
        }
        visit::visit_path(self, path);
    }

    fn visit_expr_call(&mut self, call: &'ast syn::ExprCall) {
        if let syn::Expr::Path(function) = &*call.func {
            self.relative.extend(function.path.get_ident().map(|name| vec![name.to_string()]));
        }
        visit::visit_expr_call(self, call);
    }

    // The path in `pub(in crate::a)` is not an import.
    fn visit_visibility(&mut self, _: &'ast syn::Visibility) {}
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
        let reached = reachable(&edges, start);
        // Each cycle is found from all of its modules, but only reported for the first one by name.
        for other in reached
            .iter()
            .filter(|other| dir(modules, other) != dir(modules, start) && start < *other)
        {
            if reachable(&edges, other).contains(start) {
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

/// Returns one message for each group of more than [`CYCLE_FILES_MAX`] files that all depend on
/// each other. The root of the crate, imports from child modules and uses of re-exported names
/// count too.
fn large_cycles(modules: &BTreeMap<Module, Imports>) -> BTreeSet<String> {
    let edges: BTreeMap<&Module, BTreeSet<Module>> = modules
        .iter()
        .map(|(module, imports)| {
            let absolute = |path: &[String]| [module.as_slice(), path].concat();
            let is_own = |path: &&Module| {
                imports.reexports.contains_key(&path[0])
                    || path.len() > 1 && modules.contains_key(&absolute(&path[..1]))
            };
            let relative = imports.relative.iter().filter(is_own).map(|path| absolute(path));
            let paths = imports.used.iter().cloned().chain(relative);
            (module, paths.filter_map(|path| owner(modules, &path)).collect())
        })
        .collect();
    let reached: BTreeMap<&Module, BTreeSet<&Module>> =
        modules.keys().map(|module| (module, reachable(&edges, module))).collect();
    let name = |module: &&Module| match module.as_slice() {
        [] => "crate".to_owned(),
        parts => parts.join("::"),
    };
    let mut found = BTreeSet::new();
    for (module, others) in &reached {
        let cycle: Vec<String> =
            others.iter().filter(|other| reached[*other].contains(module)).map(name).collect();
        if cycle.len() > CYCLE_FILES_MAX {
            found.insert(format!(
                "{} depend on each other, the limit is {CYCLE_FILES_MAX} files",
                cycle.join(", ")
            ));
        }
    }
    found
}

/// Returns a module and all modules that it depends on, directly or through others.
fn reachable<'m>(
    edges: &'m BTreeMap<&Module, BTreeSet<Module>>,
    from: &'m Module,
) -> BTreeSet<&'m Module> {
    let (mut seen, mut next) = (BTreeSet::new(), vec![from]);
    while let Some(module) = next.pop() {
        if seen.insert(module) {
            next.extend(&edges[module]);
        }
    }
    seen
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

    #[test]
    fn cycles_of_more_than_three_files_are_found() {
        let mut files = vec![
            ("", "pub use c::C; pub struct Shared; fn run() { a::run(); serde::skip(); }"),
            ("a", "use crate::b::{self, B};"),
            ("b", "use crate::Shared; pub(in crate::c) struct B;"),
            ("c", "use crate::Shared; pub struct C;"),
        ];
        assert_eq!(large_cycles(&crate_of(&files)), BTreeSet::new());
        let text = "crate, a, b, c depend on each other, the limit is 3 files";
        for import in ["use crate::c::{self};", "use super::C;"] {
            files[2].1 = import;
            assert_eq!(large_cycles(&crate_of(&files)), [text.to_owned()].into(), "{import}");
        }
        files[2].1 = "use crate::Shared;";
        files[0].1 = "pub use c::C; pub struct Shared(C); fn run() { a::run(); }";
        assert_eq!(large_cycles(&crate_of(&files)), [text.to_owned()].into());
        files[3].1 = "pub struct C; #[cfg(test)] mod tests { use crate::Shared; }";
        assert_eq!(large_cycles(&crate_of(&files)), BTreeSet::new());
    }
}
