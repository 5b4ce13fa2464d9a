//! Resolution of addresses that are hostnames: the records of the hostname are added to the
//! response.
//!
//! Names in the DNS zone are looked up in the catalog, others are resolved by recursors or by
//! `system_resolver`. Only the requested address family is resolved, whereas Consul 1.8.7 adds
//! every family it finds.

use std::sync::Arc;

use budget::{Class, Flow, Reservation};
use dns::{Context, Data, Draft, Group, Name, Owner, Plan, Question, Record, RecordType};
use futures::future::join_all;

use super::limits::{ALIASES_MAX, TARGETS_MAX};
use super::recursor::read_addresses;
use super::server::Resolver;

impl Resolver<'_> {
    /// Adds the addresses of aliases and of SRV targets outside the zone, as far as there is memory
    /// to keep the records while recursors respond.
    pub(super) async fn follow_aliases(&self, context: Context<'_>, mut draft: Draft) -> Draft {
        let is_alias = |group: &Group| matches!(group.answer.data, Data::Cname(_));
        if !draft.groups.iter().any(|group| is_alias(group) || unresolved_target(group).is_some()) {
            return draft;
        }
        let Some(_own) = self.reserve(context, draft.bytes()) else { return draft };
        let mut held = Vec::new();
        let alias =
            draft.groups.iter().enumerate().find_map(|(at, group)| match &group.answer.data {
                Data::Cname(name) => Some((at, name.clone())),
                _ => None,
            });
        if let Some((at, name)) = alias {
            let found = self.resolve(context, name, &mut held).await;
            let groups = found.into_iter().map(Group::of);
            draft.groups.splice(at + 1..at + 1, groups);
        }
        let unresolved = draft.groups.iter_mut().filter_map(|group| {
            Some((unresolved_target(group)?.clone(), &mut Arc::make_mut(group).extras))
        });
        let resolving = unresolved.take(TARGETS_MAX).map(|(target, extras)| async {
            let mut held = Vec::new();
            extras.splice(0..0, self.resolve(context, target, &mut held).await);
            held
        });
        join_all(resolving).await;
        draft
    }

    /// Returns the records that lead from a name to its addresses, and adds their memory to `held`.
    async fn resolve(
        &self,
        context: Context<'_>,
        mut name: Name,
        held: &mut Vec<Reservation>,
    ) -> Vec<Record> {
        let mut records = Vec::new();
        for _ in 0..ALIASES_MAX {
            let found = self.resolve_once(context, &name).await;
            let Some(memory) = self.reserve(context, found.iter().map(Record::bytes).sum()) else {
                break;
            };
            held.push(memory);
            let next = match found.last() {
                Some(Record { data: Data::Cname(next), .. }) => next.clone(),
                _ => {
                    records.extend(found);
                    break;
                }
            };
            records.extend(found);
            name = next;
        }
        records
    }

    async fn resolve_once(&self, context: Context<'_>, name: &Name) -> Vec<Record> {
        let asked = context.question.record_type;
        let is_family = matches!(asked, RecordType::A | RecordType::Aaaa);
        let question =
            |record_type| Question { name: name.clone(), record_type, ..context.question.clone() };
        let inside = question(if is_family { asked } else { RecordType::Any });
        let context = Context { question: &inside, ..context };
        let draft = match dns::plan(context) {
            Plan::Reply(draft) => Some(draft),
            Plan::Lookup(lookup) => self.look_up(context, &lookup).await,
            Plan::Recurse if self.recursors.is_empty() => match &self.system_resolver {
                // Clients resolve the targets of SRV records themselves.
                Some(system) if is_family => return Box::pin(system.resolve(context)).await,
                _ => None,
            },
            Plan::Recurse => {
                let outside = question(if is_family { asked } else { RecordType::A });
                let request = dns::request(&outside);
                let answer = self.recursors.resolve_completely(&request, context.client).await;
                return answer.map(|answer| read_addresses(&answer)).unwrap_or_default();
            }
        };
        let answers = draft.into_iter().flat_map(|draft| draft.groups).map(|it| it.answer.clone());
        let addresses = answers
            .filter(|record| matches!(record.data, Data::A(_) | Data::Aaaa(_) | Data::Cname(_)));
        addresses.map(|record| Record { owner: Owner::Name(name.clone()), ..record }).collect()
    }

    fn reserve(&self, context: Context<'_>, bytes: usize) -> Option<Reservation> {
        let account = self.backend.admission().account(Flow::unverified(context.client));
        account.try_reserve(Class::Optional, bytes).ok()
    }
}

/// Returns the target of an SRV record that has no address yet.
fn unresolved_target(group: &Group) -> Option<&Name> {
    let Data::Srv { target, .. } = &group.answer.data else { return None };
    (!has_address(&group.extras, target)).then_some(target)
}

fn has_address(extras: &[Record], target: &Name) -> bool {
    extras.iter().any(|record| {
        matches!(record.data, Data::A(_) | Data::Aaaa(_))
            && matches!(&record.owner, Owner::Name(name) if name == target)
    })
}
