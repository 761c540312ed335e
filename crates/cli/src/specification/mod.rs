//! `trine set`, `unset`, `apply` and `settings`.

mod text;

use std::path::Path;
use std::time::Duration;

use trine_api::SettingsRequest;
use trine_config::typed::{read_text, shorten};
use trine_config::{ConfigError, typed_key};

use crate::args::{ApplyArgs, SetArgs, SettingsArgs, SettingsChangeArgs, UnsetArgs};
use crate::confirm::confirm;
use crate::failure::{CliResult, Exit, Failure};
use crate::{connect, print, rollout};

/// `trine set`.
pub(crate) async fn set(args: &SetArgs) -> CliResult {
    let mut request = SettingsRequest::default();
    for setting in &args.settings {
        let Some((key, value)) = setting.split_once('=').filter(|(key, _)| !key.trim().is_empty()) else {
            return Err(Failure::wrong_use(format!("{}: use KEY=VALUE", shorten(setting)))
                .hint("such as engine.parameters.work_mem=64MB; put a value with spaces in quotes"));
        };
        if request.set.insert(key.to_owned(), value.to_owned()).is_some() {
            return Err(Failure::wrong_use(format!("{} is named twice", shorten(key))));
        }
    }
    change(&args.options, request).await
}

/// `trine unset`.
pub(crate) async fn unset(args: &UnsetArgs) -> CliResult {
    if let Some((key, _)) = args.keys.iter().find_map(|key| key.split_once('=')) {
        return Err(Failure::wrong_use(format!("name only the key: trine unset {}", shorten(key))));
    }
    change(&args.options, SettingsRequest { unset: args.keys.clone(), ..SettingsRequest::default() }).await
}

/// `trine apply`.
pub(crate) async fn apply(args: &ApplyArgs) -> CliResult {
    let path = if args.file == Path::new("-") { Path::new("/dev/stdin") } else { &args.file };
    let text = read_text(path).map_err(|source| ConfigError::Read { path: path.to_owned(), source })?;
    let changed = change(&args.options, SettingsRequest { file: Some(text), ..SettingsRequest::default() });
    changed.await.map_err(|failure| match failure.exit {
        Exit::WrongUse => {
            Failure { message: format!("can't apply {}: {}", path.display(), failure.message), ..failure }
        }
        _ => failure,
    })
}

/// `trine settings`.
pub(crate) async fn settings(args: &SettingsArgs) -> CliResult {
    if args.revert.is_some() {
        return change(&args.options, SettingsRequest { revert_to: args.revert, ..Default::default() }).await;
    }
    let target = &args.options.request.target;
    let mut view = connect::to_cluster(target)?.client.specification().await?;
    if let Some(part) = &args.key {
        let plain = |text: &str| text.to_lowercase().replace('-', "_");
        view.settings.retain(|setting| plain(&setting.key).contains(&plain(part)));
        if view.settings.is_empty() {
            let key = typed_key(part).map_err(Failure::wrong_use)?;
            print::note(format!("{key} is not set"));
        }
    }
    if target.json {
        print::json(&view);
    } else if args.history {
        print::line(text::history(&view));
    } else if args.export {
        print::line(text::export(&view));
    } else if !view.settings.is_empty() {
        print::line(text::settings(&view, args.key.is_some()));
    }
    Ok(())
}

async fn change(options: &SettingsChangeArgs, mut request: SettingsRequest) -> CliResult {
    let (client, is_json) =
        (connect::to_cluster(&options.request.target)?.client, options.request.target.json);
    (request.dry_run, request.expected_revision) = (options.dry_run || !options.yes, options.if_revision);
    let before = client.status().await;
    let mut plan = client.change_settings(&request).await?;
    match (is_json, options.dry_run) {
        (false, _) => print::line(text::plan(&plan)),
        (true, true) => print::json(&plan),
        (true, false) => print::note(text::plan(&plan)),
    }
    if let Some(unmet) = plan.preview.checks.iter().find(|check| !check.ok) {
        return Err(Failure::not_safe(&unmet.text));
    }
    if options.dry_run {
        print::note("This was a dry run: nothing was changed.");
        return Ok(());
    }
    if request.dry_run && !plan.changes.is_empty() {
        if plan.preview.confirm.is_some() {
            confirm(&client.status().await?, "This change may end sessions, or has a warning")?;
        }
        // What was shown holds only for this revision.
        (request.dry_run, request.expected_revision) = (false, Some(plan.revision));
        plan = client.change_settings(&request).await?;
    }
    let timeout = Duration::from_secs(options.request.timeout);
    // A command that is repeated after an interruption waits for the rest.
    rollout::follow(&client, plan.revision, timeout).await?;
    if let Ok(before) = before {
        rollout::await_former_primary(&client, &before, timeout).await?;
    }
    if is_json {
        print::json(&plan);
    } else if !plan.changes.is_empty() {
        print::line(format!("Revision {} is in force.", plan.revision));
    }
    Ok(())
}
