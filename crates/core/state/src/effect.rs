//! Effects of commands, for an [`Observer`] of the store.
//!
//! The tables report each row that they replace. So indirect effects are included, such as the
//! locks of a failed node, and writes that change nothing are not.

use std::sync::Arc;

use model::{
    AclAuthMethod, AclBindingRule, AclPolicy, AclRole, AclToken, ConfigEntry, HealthCheck,
    HeldLock, Key, KvEntry, Node, Session,
};

use crate::instance::Instance;

/// Versions of a row before and after a change. At least one of them exists.
pub struct Versions<T> {
    /// Previous version; `None` if the row is new.
    pub old: Option<Arc<T>>,
    /// Current version; `None` if the row was deleted.
    pub new: Option<Arc<T>>,
}

/// Row of a table.
pub(crate) trait Observed: Sized {
    /// Returns the effect of replacing a row; `None` if observers are not interested in the table.
    fn effect(_: Versions<Self>) -> Option<Effect> {
        None
    }
}

macro_rules! effects {
    ($($variant:ident($row:ident),)+) => {
        /// One effect of a command.
        pub enum Effect {
            $(#[doc = concat!("Change of one [`", stringify!($row), "`].")] $variant(Versions<$row>),)+
            /// Change of the definition of an instance.
            Instance(Versions<Instance>),
            /// Deletion of all keys under a prefix.
            KeyTree(Key),
            /// Election of the server with this node name.
            Leader(String),
            /// Replacement of the whole state, by a restore or by a migration from Consul.
            Restore,
        }

        $(impl Observed for $row {
            fn effect(versions: Versions<Self>) -> Option<Effect> {
                Some(Effect::$variant(versions))
            }
        })+
    };
}

effects! {
    Node(Node),
    Check(HealthCheck),
    Key(KvEntry),
    Session(Session),
    Lock(HeldLock),
    Token(AclToken),
    Policy(AclPolicy),
    Role(AclRole),
    AuthMethod(AclAuthMethod),
    BindingRule(AclBindingRule),
    Config(ConfigEntry),
}

impl Observed for Instance {
    fn effect(versions: Versions<Self>) -> Option<Effect> {
        match (&versions.old, &versions.new) {
            // The instance was only joined with its changed node or checks.
            (Some(old), Some(new)) if Arc::ptr_eq(&old.service, &new.service) => None,
            _ => Some(Effect::Instance(versions)),
        }
    }
}

impl Observed for model::LockDelay {}
impl Observed for model::NodeCoordinate {}
impl Observed for model::Peering {}
impl Observed for model::PreparedQuery {}
impl Observed for model::VirtualIps {}
impl Observed for crate::tables::Imported {}

/// One step of the store: a log entry, or the installation of a snapshot.
pub struct Step<'a> {
    /// Index of the state to which the effects apply. For a snapshot, it equals `index`.
    pub previous_index: u64,
    /// Index of the state after the step.
    pub index: u64,
    /// Origin of the command, if it has one.
    pub origin: Option<crate::Origin<'a>>,
    /// Effects, in their order.
    pub effects: &'a [Effect],
}

/// Function that receives each step of the store. It delays writes, so it must not wait.
pub type Observer = Box<dyn Fn(&Step<'_>) + Send + Sync>;
