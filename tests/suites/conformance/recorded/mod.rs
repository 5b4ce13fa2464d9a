//! Replays the requests that were recorded with Consul 1.16.4, and compares the responses. Each
//! difference needs a reason; `tests/data/consul-1.16/README.md` describes the files.

mod compare;
mod reasons;
mod records;
mod server;
mod snapshots;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};

use flate2::read::GzDecoder;
use serde::Deserialize;
use tests::Program;

use reasons::Reasons;
use server::{Request, Response, Server};

const DIR: &str = "data/consul-1.16";
/// Recordings that start with an empty server.
const FROM_EMPTY: [&str; 6] = ["entries", "services", "acl", "chains", "intentions", "settings"];
/// Recordings that start with the data of `rich.snap`.
const FROM_SNAPSHOT: [&str; 4] = ["reads", "permissions", "operations", "commands"];

/// Line of a recording. Consecutive lines with the same name form a case.
#[derive(Deserialize)]
struct Step {
    case: String,
    request: Request,
    response: Response,
}

/// Difference from a recorded response.
struct Difference {
    case: String,
    /// `AREA | CASE | REQUEST | DETAIL`, which the patterns of the reasons match.
    line: String,
}

/// Sends a recording to a new server. Returns the number of its cases, and the differences.
fn replay(program: &Program, area: &str) -> (usize, Vec<Difference>) {
    let file = std::fs::File::open(format!("{DIR}/{area}.jsonl.gz")).expect("a recording");
    let mut server = Server::start(program, FROM_SNAPSHOT.contains(&area));
    let (mut cases, mut differences) = (BTreeSet::new(), Vec::new());
    let mut diverged = None;
    for line in BufReader::new(GzDecoder::new(file)).lines() {
        let line = server.with_own_ids(&line.expect("a line"));
        let Step { case, request, response: recorded } = serde_json::from_str(&line).expect(&line);
        let response = server.send(&request);
        server.learn_ids(&request, &recorded, &response);
        cases.insert(case.clone());
        if diverged.as_ref() == Some(&case) {
            continue;
        }
        differences.extend(compare::responses(&recorded, &response).into_iter().map(|detail| {
            let line = format!("{area} | {case} | {request} | {detail}");
            Difference { case: format!("{area} | {case}"), line }
        }));
        // After such a write the states differ, so the rest of the case proves nothing. The writes
        // of `permissions` repeat what is already stored.
        if request.is_write() && recorded.is_ok() != response.is_ok() && area != "permissions" {
            server.undo(&request, &response);
            diverged = Some(case);
        }
    }
    (cases.len(), differences)
}

/// Replays all recordings, and prints the number of cases for each reason. Fails if a difference
/// has no reason. Returns the reasons, which know their unused patterns.
fn check(program: &Program, mut reasons: Reasons) -> Reasons {
    let mut by_reason: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    let mut unexplained = Vec::new();
    let mut total = 0;
    for area in FROM_EMPTY.into_iter().chain(FROM_SNAPSHOT) {
        let (cases, differences) = replay(program, area);
        total += cases;
        for Difference { case, line } in differences {
            let reason = reasons.find(&line).unwrap_or_else(|| {
                unexplained.push(line);
                "no reason"
            });
            by_reason.entry(reason.to_owned()).or_default().insert(case);
        }
    }
    let differing = BTreeSet::from_iter(by_reason.values().flatten()).len();
    println!("{differing} of {total} cases differ. By reason, of which a case can have several:");
    for (reason, cases) in by_reason {
        println!("{:6}  {reason}", cases.len());
    }
    assert!(unexplained.is_empty(), "differences without a reason:\n{}", unexplained.join("\n"));
    reasons
}

#[test]
fn ours_answers_like_consul_or_has_a_reason() {
    let reasons = check(&Program::ours(), Reasons::read(&["unstable.txt", "differences.txt"]));
    let unused = reasons.unused("differences.txt");
    assert!(
        unused.is_empty(),
        "remove these patterns, which match nothing:\n{}",
        unused.join("\n")
    );
}

/// Shows that the replay itself causes no differences.
#[test]
#[ignore = "needs Consul 1.16; see `cargo xtask reference`"]
fn consul_answers_as_recorded() {
    let consul = Program::reference();
    check(&consul, Reasons::read(&["unstable.txt", "unstable-in-consul.txt"]));
}

#[test]
fn the_compatibility_page_explains_each_reason() {
    let page = std::fs::read_to_string("../docs/reference/compatibility.md").expect("the page");
    for title in Reasons::read(&["differences.txt"]).titles() {
        assert!(page.contains(&format!("| {title} |")), "the page has no row for {title:?}");
    }
}
