//! Commands use or refuse each flag and argument, and their exit code says whether they worked.
