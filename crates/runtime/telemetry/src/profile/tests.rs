//! Tests of the profiles.

use std::io::Read as _;

use super::*;

fn unzipped(profile: &[u8]) -> String {
    let mut bytes = Vec::new();
    flate2::read::GzDecoder::new(profile).read_to_end(&mut bytes).expect("gzip");
    String::from_utf8_lossy(&bytes).into_owned()
}

#[test]
fn the_files_of_the_kernel_are_parsed() {
    let thread = usage::parse_thread("7 (a) b) D 1 7 7 0 -1 4194560 100 0 0 0 30 12 0 0 20 0 1");
    assert_eq!(thread, Some(usage::Thread { name: "a) b".to_owned(), cpu_nanos: 420_000_000 }));
    let smaps = "1-2 r-xp 0 08:01 5 /bin/consul\nRss: 8 kB\n2-3 rw-p 0 00:00 0\nRss: 4 kB\n3-4 rw-p 0 00:00 0\nRss: 4 kB";
    assert_eq!(
        usage::parse_memory(smaps),
        [("/bin/consul".to_owned(), 8192), ("[anonymous]".to_owned(), 8192)].into()
    );
}

#[tokio::test]
async fn profiles_name_the_threads_and_mappings() {
    let (started, is_running) = std::sync::mpsc::channel();
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let waiting = std::thread::Builder::new().name("profiled".to_owned()).spawn(move || {
        started.send(()).expect("the test waits");
        stopped.recv().is_err()
    });
    is_running.recv().expect("the thread starts");
    let text = unzipped(&cpu(INTERVAL_MIN).await.expect("a profile"));
    assert!(text.contains("profiled"), "{text}");
    assert!(unzipped(&memory().expect("a profile")).contains("[anonymous]"));
    drop(stop);
    assert!(waiting.expect("a thread").join().expect("it ends"));
}
