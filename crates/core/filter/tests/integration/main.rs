//! Tests of filter expressions, through the public interface.

mod cases;
mod hostile;
