//! State that several controllers share.

use std::any::{Any, TypeId};
use std::collections::HashMap;

use parking_lot::Mutex;
use tokio::sync::mpsc;

/// One value of each type, which lives from its first use until the process ends.
#[derive(Default)]
pub(crate) struct Singletons(Mutex<HashMap<TypeId, &'static (dyn Any + Send + Sync)>>);

impl Singletons {
    pub(crate) fn get<T: Send + Sync + 'static>(&self, create: impl FnOnce() -> T) -> &'static T {
        let mut all = self.0.lock();
        let value = *all.entry(TypeId::of::<T>()).or_insert_with(|| Box::leak(Box::new(create())));
        value.downcast_ref().expect("the key is the type of the value")
    }
}

/// Event that wakes controllers.
#[derive(Default)]
pub struct Signal(Mutex<Vec<mpsc::Sender<()>>>);

impl Signal {
    /// Sends a notification after each later event, unless one is pending.
    pub fn notify(&self, wake: &mpsc::Sender<()>) {
        let mut wakers = self.0.lock();
        wakers.retain(|known| !known.is_closed() && !known.same_channel(wake));
        wakers.push(wake.clone());
    }

    /// Reports an event.
    pub fn raise(&self) {
        self.0.lock().retain(|it| it.try_send(()).is_ok() || !it.is_closed());
    }
}
