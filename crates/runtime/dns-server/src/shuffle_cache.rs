//! Cache of the records of services. An entry is valid as long as the catalog rows have not
//! changed.

use std::sync::{Arc, Weak};

use bounded_cache::{BoundedCache, key_bytes};
use dns::{Choices, Context, Name, RecordType};
use model::CheckServiceNode;

use super::limits::{CHOICES_BYTES_MAX, CHOICES_MAX};
use super::nearby::{self, Nearby};

type Rows = Vec<CheckServiceNode>;
/// Rows, the records that were computed from them, and the memory of these in bytes.
type Entry = (Weak<Rows>, Arc<Choices>, usize);

/// Records by requested name and type, and by whether nearby instances are preferred.
pub(super) struct ShuffleCache(BoundedCache<(Name, RecordType, bool), Entry>);

impl Default for ShuffleCache {
    fn default() -> Self {
        let weight = |(.., bytes): &Entry| (*bytes).max(CHOICES_BYTES_MAX / CHOICES_MAX);
        Self(BoundedCache::weighted(CHOICES_BYTES_MAX, weight))
    }
}

impl ShuffleCache {
    /// Returns the records for a request about the service with these rows.
    pub(super) fn of(
        &self,
        context: Context<'_>,
        datacenter: &str,
        rows: &Arc<Rows>,
        nearby: Option<Nearby<'_>>,
    ) -> Arc<Choices> {
        let question = context.question;
        let key = (question.name.to_lowercase(), question.record_type, nearby.is_some());
        if let Some((of, choices, _)) = self.0.get(&key)
            && of.as_ptr() == Arc::as_ptr(rows)
        {
            return choices;
        }
        let choices = Arc::new(nearby::select(context, datacenter, rows, None, nearby).1);
        // Rows without another reference are not cached and will be fetched again for the next
        // request.
        if Arc::strong_count(rows) > 1 && !choices.is_empty() {
            let bytes = choices.bytes() + key_bytes(&key);
            self.0.insert(key, (Arc::downgrade(rows), Arc::clone(&choices), bytes));
        }
        choices
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use dns::{DnsSettings, Question, Transport};
    use model::{Node, NodeService};

    use super::*;

    fn rows(instances: usize) -> Arc<Rows> {
        let row = |at: usize| {
            let node =
                Node { address: format!("10.0.{}.{}", at >> 8, at & 255), ..Node::default() };
            CheckServiceNode {
                node: Arc::new(node),
                service: Arc::new(NodeService::default()),
                checks: Vec::new().into(),
            }
        };
        Arc::new((0..instances).map(row).collect())
    }

    fn asked(name: &str) -> Question {
        let name = Name::parse(name).expect("a name");
        Question {
            id: 1,
            name,
            record_type: RecordType::A,
            class: 1,
            recursion_desired: false,
            edns: None,
        }
    }

    #[test]
    fn records_are_cached_while_their_rows_exist_and_within_the_limit() {
        let cache = ShuffleCache::default();
        let settings = DnsSettings::default();
        let lookup = |question: &Question, rows: &Arc<Rows>| {
            let client = None;
            let transport = Transport::Udp;
            cache.of(
                Context { question, settings: &settings, client, transport, unix_seconds: 0 },
                "",
                rows,
                None,
            )
        };
        let first = rows(2);
        let second = rows(3);
        let _other = Arc::clone(&first);
        let _another = Arc::clone(&second);
        let web = lookup(&asked("web.service.consul"), &first);
        assert!(Arc::ptr_eq(&web, &lookup(&asked("WEB.service.consul"), &first)));
        assert_eq!((web.len(), lookup(&asked("web.service.consul"), &second).len()), (2, 3));
        // These rows have no other reference, so they cannot be requested again.
        let before = cache.0.weight();
        lookup(&asked("api.service.consul"), &rows(5));
        assert_eq!(cache.0.weight(), before);
    }

    #[test]
    fn the_records_of_short_lived_services_do_not_accumulate() {
        let (cache, settings) = (ShuffleCache::default(), &DnsSettings::default());
        let lookup = |number: usize| {
            let question = &asked(&format!("job-{number}.service.consul"));
            let transport = Transport::Udp;
            let context = Context { question, settings, client: None, transport, unix_seconds: 0 };
            let rows = rows(1);
            Arc::downgrade(&cache.of(context, "", &Arc::clone(&rows), None))
        };
        let all = Vec::from_iter((0..3 * CHOICES_MAX).map(lookup));
        let kept = all.iter().filter(|choices| choices.strong_count() > 0).count();
        assert!((CHOICES_MAX / 2..=CHOICES_MAX).contains(&kept), "{kept}");
    }

    #[test]
    fn the_metadata_of_a_node_counts_once_for_each_name() {
        let cache = ShuffleCache::default();
        let settings = DnsSettings::default();
        let meta = (0..1000).map(|number| (number.to_string(), "v".repeat(1000))).collect();
        let node = "n".into();
        let address = "10.0.0.1".to_owned();
        let node = Arc::new(Node { node, address, meta: Some(meta), ..Node::default() });
        let row = |port| CheckServiceNode {
            node: Arc::clone(&node),
            service: Arc::new(NodeService { port, ..NodeService::default() }),
            checks: Vec::new().into(),
        };
        let rows: Arc<Rows> = Arc::new((1..=100).map(row).collect());
        let _shared = Arc::clone(&rows);
        let lookup = |number: usize| {
            let question = &Question {
                record_type: RecordType::Srv,
                ..asked(&format!("t{number}.web.service.consul"))
            };
            let client = None;
            let transport = Transport::Udp;
            let context =
                Context { question, settings: &settings, client, transport, unix_seconds: 0 };
            Arc::downgrade(&cache.of(context, "", &rows, None))
        };
        let all: Vec<_> = (0..100).map(lookup).collect();
        let kept = all.iter().filter(|choices| choices.strong_count() > 0).count();
        assert!((16..=CHOICES_BYTES_MAX / 1_000_000).contains(&kept), "{kept}");
    }
}
