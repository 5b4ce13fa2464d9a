//! Peerings in the format of the API: without secrets, with their exported and imported services.

use model::{Json, Peering, PeeringDocument, PeeringRemote, PeeringStreams};
use state::{Source, Table, View};

use super::PeeringQuery;
use super::exports::exported_services;

/// Returns the data that a query depends on.
pub(crate) fn source(_: &PeeringQuery) -> Source<'static> {
    // An exported service has the spelling of its first instance.
    Source::Exports(&[Table::Peerings, Table::ImportedServices, Table::Services])
}

/// Returns the result of a query; `None` if the peering does not exist.
pub(crate) fn evaluate(view: &View, query: &PeeringQuery) -> Option<Json> {
    match query {
        PeeringQuery::Peering { name } => view.peering(name).map(|peering| document(view, peering)),
        PeeringQuery::Peerings => {
            Some(view.peerings().map(|peering| document(view, peering)).collect())
        }
    }
}

fn document(view: &View, peering: &Peering) -> Json {
    let imported: Vec<_> = view
        .imported_services(&peering.name)
        .map(|imported| imported.service.service.to_string())
        .collect();
    let exported =
        if peering.state.is_over() { Vec::new() } else { exported_services(view, &peering.name) };
    let exported = exported.iter().map(ToString::to_string).collect();
    let document = PeeringDocument {
        id: peering.id.clone(),
        name: peering.name.clone(),
        state: peering.state.as_str().to_owned(),
        stream_status: PeeringStreams { imported_services: imported, exported_services: exported },
        remote: PeeringRemote {
            partition: String::new(),
            datacenter: peering.peer_datacenter.clone(),
        },
        create_index: peering.create_index,
        modify_index: peering.modify_index,
        meta: peering.meta.clone(),
        deleted_at: peering.deleted_at,
        peer_id: peering.peer_id.clone(),
        peer_ca_pems: peering.peer_ca_pems.clone(),
        peer_server_name: peering.peer_server_name.clone(),
        peer_server_addresses: peering.peer_server_addresses.clone(),
    };
    model::to_value(&document)
}

#[cfg(test)]
mod tests {
    use model::{PeeringState, Token};
    use state::Store;

    use super::*;

    #[test]
    fn secrets_are_never_shown() {
        let mut store = Store::new();
        let secret = || Token::new("hidden");
        let peering = Peering {
            name: "west".to_owned(),
            state: PeeringState::Active,
            establishment_secret: secret(),
            secret: secret(),
            ..Peering::default()
        };
        store.apply(1, &super::super::rules::put(&store.reader().view(), peering).encode());
        store.publish();
        let view = store.reader().view();
        let rendered = evaluate(&view, &PeeringQuery::Peerings).expect("a list").to_string();
        assert!(
            rendered.contains("\"west\"")
                && rendered.contains("\"ACTIVE\"")
                && !rendered.contains("hidden"),
            "{rendered}"
        );
        assert_eq!(evaluate(&view, &PeeringQuery::Peering { name: "east".to_owned() }), None);
    }
}
