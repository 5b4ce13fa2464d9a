//! Checks that `docs/reference/cli.md` matches the table of commands. `UPDATE=1` rewrites it.

#[test]
fn the_page_of_commands_is_current() {
    let path = "../docs/reference/cli.md";
    let page = cli::reference();
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &page).unwrap();
    }
    let written = std::fs::read_to_string(path).unwrap_or_default();
    assert!(
        written == page,
        "docs/reference/cli.md is stale; run `UPDATE=1 cargo test -p cli --test reference`"
    );
}
