//! Tests of the profiles.

use std::io::Read as _;
use std::time::Duration;

use super::*;

#[global_allocator]
static ALLOCATOR: heap::SamplingAllocator = heap::SamplingAllocator;

fn unzipped(profile: &[u8]) -> String {
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(profile).read_to_end(&mut bytes).expect("gzip");
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Uses CPU time until `stop` is set.
#[inline(never)]
fn a_function_that_computes(stop: &std::sync::atomic::AtomicBool) -> u64 {
    let mut sum = 0_u64;
    while !stop.load(std::sync::atomic::Ordering::Relaxed) {
        sum = std::hint::black_box(sum.wrapping_mul(31).wrapping_add(7));
    }
    sum
}

#[tokio::test]
async fn cpu_profile_and_timeline_name_the_functions_that_compute() {
    let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let (seen, computing) = (
        stop.clone(),
        std::thread::spawn({
            let stop = stop.clone();
            move || a_function_that_computes(&stop)
        }),
    );
    let mut time = Duration::from_secs(1);
    let (cpu, timeline) = loop {
        let (cpu, timeline) = tokio::join!(cpu(time), timeline(time));
        let (cpu, timeline) = (unzipped(&cpu.expect("a profile")), timeline.expect("a timeline"));
        // On a busy machine, the thread may not run at all during a short profile.
        let has_run = cpu.contains("a_function_that_computes")
            && String::from_utf8_lossy(&timeline).contains("a_function_that_computes");
        time *= 2;
        if has_run || time > Duration::from_secs(20) {
            break (cpu, timeline);
        }
    };
    let threads = threads_as_text().await.expect("the threads");
    seen.store(true, std::sync::atomic::Ordering::Relaxed);
    computing.join().expect("it ends");
    for text in [&cpu, &String::from_utf8_lossy(&timeline).into_owned(), &threads] {
        assert!(text.contains("a_function_that_computes"), "{text:.2000}");
    }
    assert!(serde_json::from_slice::<serde_json::Value>(&timeline).expect("JSON")["traceEvents"].is_array());
}

#[inline(never)]
fn a_function_that_allocates() -> Vec<Vec<u8>> {
    (0..400).map(|_| vec![1; 100_000]).collect()
}

#[test]
fn memory_in_use_is_estimated_by_function() {
    let of_function = || {
        let symbols = Symbols::of_this_program();
        let is_ours = |stack: &[u64]| {
            stack.iter().any(|address| symbols.name(*address).is_some_and(|name| name.contains("that_allocates")))
        };
        let blocks = heap::live().into_iter().filter(|(stack, _)| is_ours(stack));
        blocks.map(|(_, size)| size.max(heap::SAMPLE_BYTES)).sum::<usize>()
    };
    let retained = a_function_that_allocates();
    let bytes = of_function();
    assert!((20_000_000..80_000_000).contains(&bytes), "{bytes} for 40 MB");
    assert!(unzipped(&memory_now()).contains("a_function_that_allocates"));
    drop(retained);
    assert_eq!(of_function(), 0);
}

#[test]
fn grown_blocks_keep_their_bytes() {
    let mut bytes = Vec::new();
    for number in 0..3_000_000_u32 {
        bytes.push(number as u8);
    }
    assert!(bytes.iter().enumerate().all(|(at, byte)| at as u8 == *byte));
}
