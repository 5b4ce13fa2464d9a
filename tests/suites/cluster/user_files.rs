//! Files as editors and shells save them give the same result as clean ones, or a clear error.
