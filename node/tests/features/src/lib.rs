//! Empty. The manifest explains what this package is for.
