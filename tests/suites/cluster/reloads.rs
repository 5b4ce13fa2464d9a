//! A reload reports what is in force, and repeats nothing.
