//! Tests of complete messages: each passes a catalog and a request, and decodes the response with
//! another implementation.

mod fuzz;
mod golden;
mod hostile;
mod sizes;
mod support;
