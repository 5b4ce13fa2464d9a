//! Routes use or refuse each field and parameter of a request.
