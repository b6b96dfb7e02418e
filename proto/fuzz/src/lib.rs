//! The fuzz targets, shared with the test that replays the saved corpus.

#[path = "../../tests/fuzz/targets/mod.rs"]
pub mod targets;
