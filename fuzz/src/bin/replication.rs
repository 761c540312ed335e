#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| trine_engine_mysql::fuzzing::replication(bytes));
