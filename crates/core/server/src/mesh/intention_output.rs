//! Intentions in the format of the API.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use model::Intention;
use serde::ser::{Serialize, SerializeMap, Serializer};

/// Intention as the API shows it: with the hash of its content, and without empty optional fields.
pub(super) struct Shown<'a>(pub(super) &'a Intention);

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        fn optional<M: SerializeMap, T: Serialize + Default + PartialEq>(
            fields: &mut M,
            name: &str,
            value: &T,
        ) -> Result<(), M::Error> {
            if *value == T::default() { Ok(()) } else { fields.serialize_entry(name, value) }
        }
        // Without `..`, a new field cannot be forgotten here.
        let Intention {
            id,
            description,
            source_ns,
            source_name,
            destination_ns,
            destination_name,
            source_type,
            action,
            permissions,
            jwt,
            dry_run,
            source_peer,
            source_sameness_group,
            default_addr,
            default_port,
            meta,
            precedence,
            created_at,
            updated_at,
            hash: _,
            create_index,
            modify_index,
        } = self.0;
        let mut fields = serializer.serialize_map(None)?;
        optional(&mut fields, "ID", id)?;
        optional(&mut fields, "Description", description)?;
        fields.serialize_entry("SourceNS", source_ns)?;
        fields.serialize_entry("SourceName", source_name)?;
        fields.serialize_entry("DestinationNS", destination_ns)?;
        fields.serialize_entry("DestinationName", destination_name)?;
        fields.serialize_entry("SourceType", source_type)?;
        optional(&mut fields, "Action", action)?;
        optional(&mut fields, "Permissions", permissions)?;
        optional(&mut fields, "JWT", jwt)?;
        optional(&mut fields, "DryRun", dry_run)?;
        optional(&mut fields, "SourcePeer", source_peer)?;
        optional(&mut fields, "SourceSamenessGroup", source_sameness_group)?;
        optional(&mut fields, "DefaultAddr", default_addr)?;
        optional(&mut fields, "DefaultPort", default_port)?;
        optional(&mut fields, "Meta", meta)?;
        fields.serialize_entry("Precedence", precedence)?;
        fields.serialize_entry("CreatedAt", created_at)?;
        fields.serialize_entry("UpdatedAt", updated_at)?;
        fields.serialize_entry("Hash", &digest(self.0))?;
        fields.serialize_entry("CreateIndex", create_index)?;
        fields.serialize_entry("ModifyIndex", modify_index)?;
        fields.end()
    }
}

/// Returns a hash of the intention's content, which allows clients to detect changes.
fn digest(intention: &Intention) -> String {
    let content = Intention {
        hash: String::new(),
        updated_at: String::new(),
        create_index: 0,
        modify_index: 0,
        ..intention.clone()
    };
    STANDARD.encode(Md5::digest(model::to_json(&content).unwrap_or_default()))
}
