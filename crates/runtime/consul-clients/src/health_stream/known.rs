//! Instances that an agent has, and the changes that it lacks.

use std::collections::HashMap;

use backend::instances::Update;
use bytes::Bytes;
use server::request::RequestError;
use server::views::{VersionedRows, decode_instance};

use super::events::{Change, InstanceName};

/// Names of the instances of an agent.
#[derive(Default)]
pub struct Known {
    /// Base of deltas. It is empty after a whole result.
    pub view: VersionedRows<InstanceName>,
    /// Encoded instances of the last result, if that was a whole one.
    whole: HashMap<InstanceName, Bytes>,
}

impl Known {
    /// Returns the memory, in bytes.
    pub fn bytes(&self) -> usize {
        (self.view.version().rows + self.whole.len()) * crate::limits::KNOWN_ROW_BYTES
            + self.whole.values().map(Bytes::len).sum::<usize>()
    }

    /// Applies an update, and returns the changes for the agent. Removals come first, because the
    /// same instance can leave under one key and return under another.
    pub fn apply(&mut self, index: u64, update: Update) -> Result<Vec<Change>, RequestError> {
        let mut before = std::mem::take(&mut self.whole);
        let (mut gone, mut changed) = (Vec::new(), Vec::new());
        match update {
            Update::Delta(changes, _) => {
                for (key, row) in changes {
                    let put =
                        row.as_ref().map(decode_instance).transpose()?.map(|it| Change::put(&it));
                    let name = put.as_ref().map(|it| it.name.clone());
                    let old = self.view.set(key, row.map(|it| it.hash).zip(name.clone()));
                    gone.extend(old.filter(|old| Some(old) != name.as_ref()));
                    changed.extend(put);
                }
                self.view.set_index(index);
            }
            Update::Whole(rows) => {
                gone.extend(std::mem::take(&mut self.view).values().cloned());
                for put in rows.iter().map(Change::put) {
                    self.whole.insert(put.name.clone(), put.row.clone());
                    if before.remove(&put.name).as_ref() != Some(&put.row) {
                        changed.push(put);
                    }
                }
            }
        }
        let removals = gone.into_iter().chain(before.into_keys()).map(Change::removal);
        Ok(removals.chain(changed).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use serde_json::json;
    use server::request::views::EncodedRow;

    use model::CheckServiceNode;

    use super::*;

    fn row((id, port): (&u8, &u8)) -> CheckServiceNode {
        let service = json!({"ID": format!("{id}"), "Port": port});
        serde_json::from_value(json!({"Node": {"Node": "n"}, "Service": service, "Checks": []}))
            .unwrap()
    }

    /// Returns a delta that replaces or removes each possible row.
    fn delta(ports: &BTreeMap<u8, u8>) -> Update {
        let encode = |it| {
            let data = rpc::message::encode(&row(it));
            EncodedRow { hash: u128::from(*it.1), size: 0, data }
        };
        let change = |id| (Bytes::from(vec![id]), ports.get_key_value(&id).map(encode));
        Update::Delta((0..8).map(change).collect(), Default::default())
    }

    proptest! {
        #[test]
        fn an_agent_follows_any_mix_of_deltas_and_whole_results(
            results in prop::collection::vec(
                (any::<bool>(), prop::collection::btree_map(0..8_u8, 0..2_u8, 0..8)), 1..6),
        ) {
            let (mut known, mut copy) = (Known::default(), HashMap::new());
            for (is_delta, ports) in results {
                let rows = Vec::from_iter(ports.iter().map(row));
                let update = if is_delta { delta(&ports) } else { Update::Whole(rows.clone().into()) };
                for change in known.apply(1, update).unwrap() {
                    if change.is_removal {
                        prop_assert!(copy.remove(&change.name).is_some());
                    } else {
                        copy.insert(change.name, change.row);
                    }
                }
                let expected = rows.iter().map(Change::put).map(|it| (it.name, it.row));
                prop_assert_eq!(&copy, &expected.collect());
                if !is_delta {
                    prop_assert!(known.apply(1, Update::Whole(rows.clone().into())).unwrap().is_empty());
                }
            }
        }
    }
}
