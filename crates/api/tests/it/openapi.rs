//! The API's description.

use std::{env, fs};

use serde_json::{Value, json};

use crate::server::{get, raw, serve};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/openapi.json");

async fn served() -> Value {
    let server = serve(Some("n1"), None).await;
    let answer = get(server.at, "localhost", "/v1/openapi.json").await;
    serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
}

#[tokio::test]
async fn the_manual_has_the_description_that_is_served() {
    let served = served().await;
    if env::var_os("TRINE_WRITE_TEXTS").is_some() {
        fs::write(FILE, format!("{served:#}\n")).unwrap();
    }
    let kept: Value = serde_json::from_slice(&fs::read(FILE).unwrap()).unwrap();
    assert!(
        kept == served,
        "docs/openapi.json is old: set TRINE_WRITE_TEXTS=1, then run scripts/build/console.sh"
    );
}

#[tokio::test]
async fn each_operation_exists_and_needs_the_token_as_described() {
    let server = serve(Some("n1"), None).await;
    for (path, methods) in served().await["paths"].as_object().unwrap() {
        for (method, operation) in methods.as_object().unwrap() {
            let security = operation["security"].as_array().unwrap();
            // HEAD also ends for a stream.
            let method = if method == "get" { "HEAD" } else { "POST" };
            let line = format!("{method} {}", path.replace("{id}", "n1-1"));
            for (host, is_let_in) in [("localhost", security.contains(&json!({}))), ("db.example", false)] {
                let request = format!("{line} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
                let answer = raw(server.at, &request).await;
                let status = answer.split(' ').nth(1).unwrap();
                assert!(!["404", "405"].contains(&status), "{line}: {answer}");
                assert_eq!(status != "401", security.is_empty() || is_let_in, "{line} at {host}: {answer}");
            }
        }
    }
}

#[tokio::test]
async fn a_choice_of_constants_is_an_enum() {
    for (name, schema) in served().await["components"]["schemas"].as_object().unwrap() {
        let choices = schema["oneOf"].as_array().into_iter().flatten();
        assert!(choices.filter(|choice| choice.get("const").is_some()).count() < 2, "{name}");
    }
}
