//! Replacement for a kubelet: runs the containers of backup pods as local processes, in order, and
//! reports their results to the API server.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};
use tests::{Program, eventually};

use super::world::{TIMEOUT, World};

/// Waits for a pod and runs it. Returns the output of its last container. `volume` is the directory
/// for any volume of the pod.
pub fn run_pod(world: &World, namespace: &str, name: &str, volume: &Path) -> String {
    let path = format!("/api/v1/namespaces/{namespace}/pods/{name}");
    let pod = eventually(&format!("the pod {name}"), TIMEOUT, || world.call("GET", &path, None));
    assert_eq!(pod["spec"]["securityContext"]["runAsNonRoot"], true);
    let (mut printed, mut phase) = (String::new(), "Succeeded");
    let mut statuses = json!({});
    for group in ["initContainers", "containers"] {
        let mut ended = Vec::new();
        for container in pod["spec"][group].as_array().into_iter().flatten() {
            if phase == "Failed" {
                break;
            }
            let (is_ok, text, words) = run_container(world, namespace, container, volume);
            if !is_ok {
                phase = "Failed";
            }
            printed = text;
            ended.push(json!({
                "name": container["name"], "image": "", "imageID": "", "ready": false, "restartCount": 0,
                "state": {"terminated": {"exitCode": i32::from(!is_ok), "message": words}},
            }));
        }
        statuses
            [if group == "containers" { "containerStatuses" } else { "initContainerStatuses" }] =
            ended.into();
    }
    statuses["phase"] = phase.into();
    world.patch(&format!("{path}/status"), &json!({"status": statuses}));
    printed
}

/// Runs a container. Returns whether it succeeded, its output and its termination message.
fn run_container(
    world: &World,
    namespace: &str,
    container: &Value,
    volume: &Path,
) -> (bool, String, String) {
    let last_words = world.dir.path().join("last-words");
    std::fs::write(&last_words, "").expect("written");
    let mounted = container["volumeMounts"][0]["mountPath"].as_str().expect("a mount");
    let here = |word: &Value| {
        let word = word.as_str().expect("a word").replace(mounted, &volume.display().to_string());
        word.replace("/dev/termination-log", &last_words.display().to_string())
    };
    let words: Vec<String> =
        container["command"].as_array().expect("a command").iter().map(here).collect();
    assert_eq!(words[0], "/bin/consul");
    let mut command = Command::new(Program::ours().path());
    command.args(&words[1..]);
    for variable in container["env"].as_array().expect("an environment") {
        let name = variable["name"].as_str().expect("a name");
        if let Some(value) = variable["value"].as_str() {
            command.env(name, value);
            continue;
        }
        let source = &variable["valueFrom"]["secretKeyRef"];
        let (secret, key) =
            (source["name"].as_str().expect("a Secret"), source["key"].as_str().expect("a key"));
        let found =
            world.call("GET", &format!("/api/v1/namespaces/{namespace}/secrets/{secret}"), None);
        match found
            .ok()
            .and_then(|secret| secret["data"][key].as_str().map(super::declared::decoded))
        {
            Some(value) => {
                command.env(name, value);
            }
            None => assert_eq!(source["optional"], true, "{secret} has no {key}"),
        }
    }
    let output = command.output().expect("it runs");
    let printed =
        String::from_utf8_lossy(&[&output.stdout[..], &output.stderr[..]].concat()).into_owned();
    let mut message = std::fs::read_to_string(&last_words).expect("its last words");
    if message.is_empty() && !output.status.success() {
        // This implements `FallbackToLogsOnError`.
        message.clone_from(&printed);
    }
    (output.status.success(), printed, message)
}
