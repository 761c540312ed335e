#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    trine_store::fuzzing::store_objects(bytes);
    trine_solo::fuzzing::solo_objects(bytes);
});
