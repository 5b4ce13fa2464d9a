//! Amazon Web Services: addresses of EC2 instances or ECS tasks with a tag.

use std::collections::BTreeMap;
use std::time::SystemTime;

use client::aws_signature::{Credentials, Signed, Stamp, authorization};
use client::fetch::{Sent, form};
use model::digest::sha256;
use model::{Json, hex};
use serde_json::json;

use super::aws_credentials::{credentials, instance_metadata};
use super::cloud::{Cloud, PAGES_MAX, Response, items, metadata, owned, send};

/// Maximum number of tasks in one `DescribeTasks` request.
const TASKS_PER_REQUEST: usize = 100;

pub(super) async fn addresses(cloud: &Cloud<'_>) -> Result<Vec<String>, String> {
    let region = region(cloud).await?;
    let credentials = credentials(cloud, &region).await?;
    let service = if cloud.get("service") == "ecs" { "ecs" } else { "ec2" };
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    let endpoint = cloud.endpoint(&format!("https://{service}.{region}.{domain}"));
    let api = Api { endpoint, service, region, credentials };
    if service == "ecs" { tasks(cloud, &api).await } else { instances(cloud, &api).await }
}

/// Returns the configured region, or the region of the task or instance that this agent runs on.
async fn region(cloud: &Cloud<'_>) -> Result<String, String> {
    if !cloud.get("region").is_empty() {
        return Ok(cloud.get("region").to_owned());
    }
    let hint = |cause| format!("{cause}; set region=...");
    if let Some(url) = cloud.variable("ECS_CONTAINER_METADATA_URI_V4") {
        let task =
            metadata(&format!("{url}/task"), &[], Sent::Nothing).await.map_err(hint)?.json()?;
        // arn:aws:ecs:REGION:ACCOUNT:task/CLUSTER/ID
        let region =
            task["TaskARN"].as_str().and_then(|arn| arn.split(':').nth(3)).map(str::to_owned);
        return region.ok_or_else(|| hint("the metadata of this task has no TaskARN".to_owned()));
    }
    let document =
        instance_metadata(cloud, "dynamic/instance-identity/document").await.map_err(hint)?;
    owned(&document.json()?["region"])
        .ok_or_else(|| hint("the metadata of this instance has no region".to_owned()))
}

/// AWS API of one service in one region.
struct Api {
    endpoint: String,
    service: &'static str,
    region: String,
    credentials: Credentials,
}

impl Api {
    /// Sends a signed request. `target` is the action for services with a JSON API.
    async fn call(&self, body: String, target: Option<&str>) -> Result<Response, String> {
        let time = Stamp::of(SystemTime::now());
        let authority = self.endpoint.split_once("://").map_or(&*self.endpoint, |(_, rest)| rest);
        let sum = hex(sha256(&body));
        let mut headers =
            BTreeMap::from([("host", authority.to_owned()), ("x-amz-date", time.full.clone())]);
        if !self.credentials.session_token.is_empty() {
            headers.insert("x-amz-security-token", self.credentials.session_token.clone());
        }
        if let Some(target) = target {
            headers.insert("content-type", "application/x-amz-json-1.1".to_owned());
            headers.insert("x-amz-target", target.to_owned());
        }
        let request = Signed { method: "POST", path: "/", query: "", headers: &headers, sum: &sum };
        let proof = authorization(&request, &self.credentials, &self.region, self.service, &time);
        headers.insert("authorization", proof);
        let headers: Vec<(&'static str, &str)> =
            headers.iter().map(|(name, value)| (*name, &**value)).collect();
        let sent = if target.is_some() { Sent::Json(body) } else { Sent::Form(body) };
        send(&format!("{}/", self.endpoint), &headers, sent).await
    }

    async fn json(&self, action: &str, body: &Json) -> Result<Json, String> {
        let target = format!("AmazonEC2ContainerServiceV20141113.{action}");
        self.call(body.to_string(), Some(&target)).await?.json()
    }

    /// Returns the named list of all pages.
    async fn list(&self, action: &str, mut body: Json, name: &str) -> Result<Vec<Json>, String> {
        let mut pages = Vec::new();
        for _ in 0..PAGES_MAX {
            let page = self.json(action, &body).await?;
            let next = owned(&page["nextToken"]);
            pages.push(page);
            match next {
                Some(next) => body["nextToken"] = next.into(),
                None => break,
            }
        }
        Ok(items(&pages, name).cloned().collect())
    }
}

async fn instances(cloud: &Cloud<'_>, api: &Api) -> Result<Vec<String>, String> {
    let (tag, value) = (format!("tag:{}", cloud.get("tag_key")), cloud.get("tag_value"));
    let wanted = match cloud.get("addr_type") {
        "public_v4" => "/instancesSet/item/ipAddress",
        "public_v6" => "/ipv6AddressesSet/item/ipv6Address",
        _ => "/instancesSet/item/privateIpAddress",
    };
    let (mut found, mut next) = (Vec::new(), String::new());
    for _ in 0..PAGES_MAX {
        let mut fields = vec![
            ("Action", "DescribeInstances"),
            ("Version", "2016-11-15"),
            ("Filter.1.Name", &*tag),
            ("Filter.1.Value.1", value),
            ("Filter.2.Name", "instance-state-name"),
            ("Filter.2.Value.1", "running"),
        ];
        if !next.is_empty() {
            fields.push(("NextToken", &next));
        }
        let leaves = leaves(&api.call(form(&fields), None).await?.text());
        found.extend(
            leaves.iter().filter(|(path, _)| path.ends_with(wanted)).map(|(_, text)| text.clone()),
        );
        match leaves
            .into_iter()
            .find(|(path, text)| path.ends_with("Response/nextToken") && !text.is_empty())
        {
            Some((_, token)) => next = token,
            None => break,
        }
    }
    Ok(found)
}

/// Returns the texts of an XML document with the path of their elements. Attributes are ignored.
pub(super) fn leaves(xml: &str) -> Vec<(String, String)> {
    let (mut path, mut found) = (Vec::new(), Vec::new());
    for piece in xml.split('<').skip(1) {
        let Some((tag, text)) = piece.split_once('>') else { continue };
        if tag.starts_with(['?', '!']) || tag.ends_with('/') {
            continue;
        }
        if tag.starts_with('/') {
            path.pop();
            continue;
        }
        path.push(tag.split_whitespace().next().unwrap_or_default());
        if !text.trim().is_empty() {
            found.push((format!("/{}", path.join("/")), text.trim().to_owned()));
        }
    }
    found
}

async fn tasks(cloud: &Cloud<'_>, api: &Api) -> Result<Vec<String>, String> {
    let clusters = match cloud.get("ecs_cluster") {
        "" => api.list("ListClusters", json!({}), "clusterArns").await?,
        cluster => vec![cluster.into()],
    };
    let (key, value) = (cloud.get("tag_key"), cloud.get("tag_value"));
    let mut found = Vec::new();
    for cluster in clusters {
        let mut wanted = json!({"cluster": cluster, "desiredStatus": "RUNNING"});
        if !cloud.get("ecs_family").is_empty() {
            wanted["family"] = cloud.get("ecs_family").into();
        }
        for some in api.list("ListTasks", wanted, "taskArns").await?.chunks(TASKS_PER_REQUEST) {
            let tasks = api
                .json(
                    "DescribeTasks",
                    &json!({"cluster": cluster, "include": ["TAGS"], "tasks": some}),
                )
                .await?;
            let is_tagged = |task: &&Json| {
                let tags = task["tags"].as_array();
                tags.is_some_and(|tags| {
                    tags.iter().any(|tag| tag["key"] == key && tag["value"] == value)
                })
            };
            let tasks = tasks["tasks"].as_array().into_iter().flatten().filter(is_tagged);
            found.extend(
                tasks.filter(|task| task["desiredStatus"] == "RUNNING").filter_map(address),
            );
        }
    }
    Ok(found)
}

fn address(task: &Json) -> Option<String> {
    let details =
        task["attachments"].as_array()?.iter().filter_map(|it| it["details"].as_array()).flatten();
    owned(&details.into_iter().find(|detail| detail["name"] == "privateIPv4Address")?["value"])
}
