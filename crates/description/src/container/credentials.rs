//! The credentials for the registry of an image.

use std::time::Duration;

use bollard::auth::DockerCredentials;
use serde::Deserialize;
use tokio::process::Command;
use tokio::time::timeout;
use trine_engine_core::ContainerError;
use trine_platform::run_program;

use crate::run::last_lines;
use crate::table::RegistryLogin;

/// How long a credential helper may take: it may have to ask a cloud service.
const PATIENCE: Duration = Duration::from_secs(30);

/// The answer of a credential helper.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HelperResponse {
    username: String,
    secret: String,
}

/// Returns the credentials that the container daemon presents to the registry of `image`.
pub(super) async fn credentials(
    registry: &RegistryLogin,
    image: &str,
) -> Result<DockerCredentials, ContainerError> {
    let server = server(image);
    match registry {
        RegistryLogin::Password { username, file } => {
            let text = tokio::fs::read_to_string(file).await;
            let text =
                text.map_err(|source| ContainerError::File { action: "read", path: file.clone(), source })?;
            // Spaces may belong to the password.
            let password = text.trim_matches(['\r', '\n']);
            let (username, password) = (Some(username.clone()), Some(password.to_owned()));
            Ok(DockerCredentials {
                username,
                password,
                serveraddress: Some(server),
                ..DockerCredentials::default()
            })
        }
        RegistryLogin::Helper(name) => {
            let program = format!("docker-credential-{name}");
            let failed = |why: String| ContainerError::Credentials {
                why: format!("{program} get, for {server}: {why}"),
            };
            let answer = run_helper(&program, &server).await.map_err(failed)?;
            // With this user name a helper says that the secret is an identity token for the registry.
            let token = answer.username == "<token>";
            let mut all =
                DockerCredentials { serveraddress: Some(server.clone()), ..DockerCredentials::default() };
            if token {
                all.identitytoken = Some(answer.secret);
            } else {
                (all.username, all.password) = (Some(answer.username), Some(answer.secret));
            }
            Ok(all)
        }
    }
}

async fn run_helper(program: &str, server: &str) -> Result<HelperResponse, String> {
    let mut command = Command::new(program);
    command.arg("get");
    let output = timeout(PATIENCE, run_program(command, server.as_bytes()))
        .await
        .map_err(|_| format!("no answer within {PATIENCE:?}"))?
        .map_err(|e| format!("it can't be run: {e}; install it in a directory of the agent's PATH"))?;
    if !output.status.success() {
        // Helpers write their errors to stdout. The output contains a secret only if the helper succeeded.
        let said = [output.stdout, output.stderr].concat();
        return Err(format!("{}: {}", output.status, last_lines(&String::from_utf8_lossy(&said))));
    }
    serde_json::from_slice(&output.stdout)
        .map_err(|_| "the output is not a valid answer of a credential helper".to_owned())
}

/// The registry of an image, taken from the image's name.
fn server(image: &str) -> String {
    match image.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => host.to_owned(),
        _ => "https://index.docker.io/v1/".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "tests")]

    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_name_leads_to_its_registry() {
        assert_eq!(
            server("1.dkr.ecr.eu-west-1.amazonaws.com/team/db:1"),
            "1.dkr.ecr.eu-west-1.amazonaws.com"
        );
        assert_eq!(server("localhost:5000/db"), "localhost:5000");
        assert_eq!(server("redis:7"), "https://index.docker.io/v1/");
        assert_eq!(server("team/redis:7"), "https://index.docker.io/v1/");
    }

    #[tokio::test]
    async fn a_helper_is_asked_and_its_refusal_shown() {
        let dir = tempfile::tempdir().unwrap();
        let helper = |text: &str| {
            let path = dir.path().join("helper");
            // If this process wrote the file, a child of another test could keep it open, and so from
            // running.
            let mut write = std::process::Command::new("sh");
            write.args(["-c", r#"printf '#!/bin/sh\nread server\n%s\n' "$0" >"$1""#, text]).arg(&path);
            assert!(write.status().unwrap().success());
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).unwrap();
            path.display().to_string()
        };
        let good = helper("echo '{\"ServerURL\":\"'$server'\",\"Username\":\"AWS\",\"Secret\":\"s\"}'");
        let answer = run_helper(&good, "example.org\n").await.unwrap();
        assert_eq!((answer.username.as_str(), answer.secret.as_str()), ("AWS", "s"));
        let e = run_helper(&helper("echo no credentials; exit 1"), "example.org\n").await.err().unwrap();
        assert!(e.contains("no credentials"), "{e}");
        let e = run_helper(&helper("echo hm"), "example.org\n").await.err().unwrap();
        assert!(e.contains("not a valid answer"), "{e}");
        let e = run_helper("/no/such/helper", "example.org\n").await.err().unwrap();
        assert!(e.contains("can't be run"), "{e}");
    }
}
