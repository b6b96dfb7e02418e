//! The libFuzzer entry point for the `hello` target.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| castor_proto_fuzz::targets::hello(bytes));
