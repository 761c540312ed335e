//! The fuzz target for `fuzz/`: names and contents of objects, and the key file. It takes any bytes, and
//! panics if a result is wrong.

use bytes::Bytes;

use crate::base::check_index;
use crate::inventory::{Boundary, Inventory, Pin, Record};
use crate::log::{Cover, Piece, PieceName};
use crate::{BackupId, Descriptor, Hold, Keyring, LogHistory, Manifest, StoreUrl};

/// Gives the input to each parser. Contents are given as they are after their decryption.
pub fn store_objects(bytes: &[u8]) {
    if let Ok(text) = std::str::from_utf8(bytes) {
        names(text);
        key_file(text, bytes);
        assert!(text.parse::<StoreUrl>().ok().is_none_or(|url| url.to_string() == text));
    }
    if let Some(piece) = Piece::decode(&Bytes::copy_from_slice(bytes)) {
        assert!(bytes.ends_with(&piece.log));
    }
    check_index(bytes);
    records(bytes);
}

/// Each line is a name. The first line may be a history instead.
fn names(text: &str) {
    let mut pieces = Vec::new();
    for name in text.lines() {
        if let Some(piece) = PieceName::parse(name) {
            assert_eq!(piece.path(), format!("log/{name}"));
            pieces.push(piece);
        }
        assert!(BackupId::parse(name).is_none_or(|id| id.to_string() == name && !name.contains(['/', '.'])));
    }
    if let Some(history) = text.lines().next().and_then(|line| serde_json::from_str::<LogHistory>(line).ok())
    {
        let cover = Cover::new(&history, &pieces);
        assert!(cover.spans().is_sorted_by(|before, after| before.to <= after.from));
        for span in cover.spans() {
            assert!(span.piece.from <= span.from && span.from < span.to && span.to <= span.piece.to);
            assert_eq!(cover.between(span.from, span.to), Some(vec![*span]));
        }
    }
}

fn key_file(text: &str, bytes: &[u8]) {
    let Ok(keys) = text.parse::<Keyring>() else { return };
    assert_eq!(keys.to_file().parse().map(|again: Keyring| again.to_file()), Ok(keys.to_file()));
    assert!(keys.decrypt("name", bytes).is_err());
    let object = keys.encrypt("name", bytes);
    assert!(object.and_then(|object| keys.decrypt("name", &object)).is_ok_and(|content| content == bytes));
}

fn records(bytes: &[u8]) {
    let _ = (serde_json::from_slice::<Descriptor>(bytes), serde_json::from_slice::<Hold>(bytes));
    if let Ok(boundary) = serde_json::from_slice::<Boundary>(bytes) {
        assert!(boundary.supersedes(&boundary));
    }
    if let Ok(value) = serde_json::from_slice::<Manifest>(bytes) {
        let (pin, is_named) = (Pin::of(&value), value.name.is_some());
        let manifests = vec![Record { name: String::new(), created_ms: 0, value }];
        assert_eq!(Inventory { manifests, ..Inventory::default() }.pins().contains(&pin), is_named);
    }
}
