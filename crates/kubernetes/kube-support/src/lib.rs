//! Helpers for the Kubernetes API that all controllers of the operator share. The modules are
//! independent; start reading at [`lookup`].

pub mod adoption;
pub mod api_error;
pub mod applied;
pub mod diagnosis;
pub mod finalizers;
pub mod hash;
pub mod listener;
pub mod local_volumes;
pub mod lookup;
pub mod pages;
pub mod readable;
