//! Passes libFuzzer's input to the decoder named by `READER`. Without it, prints the names of all
//! decoders.

#![no_main]

use std::process::exit;
use std::sync::OnceLock;

use fuzz::{DECODERS, Decoder};

static READER: OnceLock<&Decoder> = OnceLock::new();

fn choose() {
    let Ok(name) = std::env::var("READER") else {
        DECODERS.iter().for_each(|decoder| println!("{}", decoder.name));
        exit(0);
    };
    let decoder = DECODERS.iter().find(|decoder| decoder.name == name);
    READER.get_or_init(|| decoder.unwrap_or_else(|| panic!("no decoder is called {name:?}")));
}

libfuzzer_sys::fuzz_target!(init: choose(), |bytes: &[u8]| READER.wait().run(bytes));
