//! `cargo xtask tidy`: checks project rules that the compiler does not check. Prints all
//! violations.

mod dependencies;
mod documents;
mod links;
mod sources;
mod violation;

use anyhow::{Result, bail};
pub use links::anchor;

/// Runs all checks.
pub fn run() -> Result<()> {
    let mut violations = dependencies::check()?;
    violations.extend(dependencies::check_features()?);
    violations.extend(sources::check()?);
    violations.extend(documents::check());
    violations.extend(links::check()?);
    if violations.is_empty() {
        return Ok(());
    }
    for violation in &violations {
        println!("    {violation}");
    }
    bail!("{} violations of the project rules", violations.len())
}
