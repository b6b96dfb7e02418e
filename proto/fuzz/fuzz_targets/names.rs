//! The libFuzzer entry point for the `names` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| castor_proto_fuzz::targets::names(bytes));
