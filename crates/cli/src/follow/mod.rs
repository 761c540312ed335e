//! `trine promote`, `trine demote` and `trine follow`.

mod comparison;
mod source;

use std::time::Duration;

use tokio::time::{Instant, sleep};
use trine_api::{Client, ClientError, ErrorCode, SiteAction, SiteAnswer, SiteRequest, SiteStatus, Status};
use trine_protocol::{SiteSource, SiteStage};

pub(crate) use self::comparison::{compared, comparison_lines};
pub(crate) use self::source::{Source, StoredSource, check_engine};
use crate::args::{FollowArgs, PromoteArgs, SiteArgs};
use crate::confirm::confirm;
use crate::failure::{CliResult, Failure};
use crate::print::Colors;
use crate::requests::is_survivor;
use crate::{connect, local_time, print};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) async fn promote(args: &PromoteArgs) -> CliResult {
    let (mut client, options) = (connect::to_cluster(&args.options.target)?.client, &args.options);
    let mut request = SiteRequest::from(SiteAction::Promote);
    (request.accept_data_loss, request.ignore_store) = (args.accept_data_loss, args.ignore_store);
    let found = match args.accept_differences {
        true => compared(&client, false, options.timeout).await?,
        false => client.status().await.ok().and_then(|status| status.site?.comparison),
    };
    found.iter().flat_map(comparison_lines).for_each(print::note);
    request.accept_differences =
        found.filter(|found| args.accept_differences && found.difference_count > 0).map(|found| found.digest);
    if args.accept_data_loss && !options.dry_run {
        request.dry_run = true;
        let mut answer = ask(&client, &request, options).await?;
        if let Some(node) = &answer.node
            && let Some(url) = client.status().await?.api_url(node)
            && let Ok(survivor) = client.for_url(url)
            && survivor.status().await.is_ok()
        {
            client = survivor;
            answer = ask(&client, &request, options).await?;
        }
        let SiteAnswer { effect, ignores_store, .. } = answer;
        request.ignore_store |= ignores_store;
        if args.yes { print::note(effect) } else { confirm(&client.status().await?, &effect)? }
    }
    // The primary has yet to start the scheduled events, or to make the user of the printed URIs. It shows
    // progress only in what may take long after that.
    let is_done = |status: &Status| {
        let is_opening = |site: &SiteStatus| {
            matches!(site.source, SiteSource::Streaming | SiteSource::Binlog)
                && (site.stage != SiteStage::Leading || site.progress.is_none())
        };
        status.has_open_primary() && !status.site.as_ref().is_some_and(is_opening)
    };
    let is_open = |status: &Status| is_done(status) || args.accept_data_loss && is_survivor(status);
    let (effect, was_done) = change(&client, request, options, is_open).await?;
    if !args.accept_data_loss || options.dry_run || !is_survivor(&client.status().await?) {
        return show(options, &effect, was_done, "the cluster takes writes");
    }
    if !args.write_alone {
        return show(
            options,
            &effect,
            false,
            "the last node answers reads. For writes, repeat this with --write-alone",
        );
    }
    let (accepted, limit) = (client.write_alone().await?, Duration::from_secs(options.timeout));
    crate::wait::until_done(&client, &accepted, &Status::has_open_primary, None, limit).await?;
    show(options, &effect, false, "the cluster takes writes, on one node")
}

pub(crate) async fn demote(args: &SiteArgs) -> CliResult {
    let client = connect::to_cluster(&args.target)?.client;
    let is_done = |status: &Status| stage(status) == Some(SiteStage::Following);
    let done = "this site takes no writes, and the store has all of its transaction log: run `trine promote` \
                on the other";
    carry_out(&client, SiteAction::Demote.into(), args, is_done, done).await
}

pub(crate) async fn follow(args: &FollowArgs) -> CliResult {
    let (client, options) = (connect::to_cluster(&args.options.target)?.client, &args.options);
    if args.allow {
        let done = "other sites may follow: create one with `trine init --follow`";
        carry_out(
            &client,
            SiteAction::Allow.into(),
            options,
            |status| status.site.as_ref().is_some_and(|site| !site.has_departed),
            done,
        )
        .await
    } else if args.copy_again || args.cancel && client.status().await?.site.is_none() {
        let action = if args.cancel { SiteAction::Cancel } else { SiteAction::CopyAgain };
        let (effect, _) = change(&client, action.into(), options, |_| true).await?;
        show(options, &effect, false, &effect)
    } else if args.cancel {
        let is_done = |status: &Status| status.site.as_ref().is_none_or(|site| site.is_clean);
        carry_out(&client, SiteAction::Cancel.into(), options, is_done, "the nodes no longer use the source")
            .await
    } else {
        let is_done = |status: &Status| stage(status) == Some(SiteStage::Following);
        let done = "this site follows. `trine events` says which copies it sets aside";
        carry_out(&client, SiteAction::Follow.into(), options, is_done, done).await
    }
}

fn stage(status: &Status) -> Option<SiteStage> {
    status.site.as_ref().map(|site| site.stage)
}

/// Repeats a request while something is in its way.
async fn ask(client: &Client, request: &SiteRequest, args: &SiteArgs) -> CliResult<SiteAnswer> {
    // A comparison may take as long as it makes progress.
    let (began, mut said, mut said_at) = (Instant::now(), String::new(), Instant::now());
    loop {
        match client.change_site(request).await {
            Err(ClientError::Refused(r))
                if r.code == ErrorCode::NotYet && said_at.elapsed().as_secs() < args.timeout
                    || r.code == ErrorCode::Unsafe
                        && !args.dry_run
                        && began.elapsed().as_secs() < args.wait =>
            {
                if said != r.message {
                    print::note(print::inline(&format!("waiting: {}", r.message)));
                    (said, said_at) = (r.message, Instant::now());
                }
            }
            answer => return Ok(answer?),
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn carry_out(
    client: &Client,
    request: SiteRequest,
    args: &SiteArgs,
    is_done: impl Fn(&Status) -> bool,
    done: &str,
) -> CliResult {
    let (effect, was_done) = change(client, request, args, is_done).await?;
    show(args, &effect, was_done, done)
}

/// Returns the effect of the request when it is done, and whether it was done before.
async fn change(
    client: &Client,
    mut request: SiteRequest,
    args: &SiteArgs,
    is_done: impl Fn(&Status) -> bool,
) -> CliResult<(String, bool)> {
    request.dry_run = args.dry_run;
    let was_done = client.status().await.is_ok_and(|status| is_done(&status));
    let effect = ask(client, &request, args).await?.effect;
    let (began, mut failed_at) = (Instant::now(), None);
    loop {
        // The nodes' APIs may not answer for a moment.
        let status = client.status().await.ok();
        if args.dry_run || status.as_ref().is_some_and(&is_done) {
            return Ok((effect, was_done));
        }
        let (before, hint) = match request.action {
            SiteAction::Promote => (Some(SiteStage::Following), "the cluster still follows"),
            SiteAction::Demote => (Some(SiteStage::Leading), "this site leads again"),
            _ => (None, ""),
        };
        match status.and_then(|status| status.site.filter(|site| Some(site.stage) == before)?.failure) {
            // A node that has not heard of this attempt yet still shows the failure of the last one.
            Some(why) if failed_at.get_or_insert_with(Instant::now).elapsed() > 10 * POLL_INTERVAL => {
                return Err(Failure::not_safe(why).hint(hint));
            }
            Some(_) => {}
            None => failed_at = None,
        }
        if began.elapsed().as_secs() >= args.timeout {
            return Err(
                Failure::failed(format!("not done after {} s", args.timeout)).hint(crate::wait::TIMEOUT_HINT)
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn show(args: &SiteArgs, effect: &str, was_done: bool, done: &str) -> CliResult {
    if args.target.json {
        print::json(&serde_json::json!({ "effect": effect, "done": !args.dry_run }));
    } else {
        print::line(if args.dry_run || was_done {
            format!("{effect}; nothing was changed")
        } else {
            done.to_owned()
        });
    }
    Ok(())
}

/// Changes the first lines of `trine status`, which are about the primary and the sync rule.
pub(crate) fn add_to_status(lines: &mut Vec<String>, status: &Status, site: &SiteStatus, width: usize) {
    let colors = Colors::stdout();
    let mut facts = vec![site.text.clone()];
    facts.extend(site.progress.clone());
    facts.extend(site.comparison.iter().filter(|found| found.allows(None)).map(|found| found.text()));
    facts.extend(site.lag_seconds.map(|lag| format!("{lag:.1} s behind")));
    facts.extend(
        site.newest_log_ms.map(|ms| format!("the newest transaction log is of {}", local_time::from_ms(ms))),
    );
    facts.extend(
        site.kept_bytes.map(|bytes| format!("the source keeps {} of transaction log", print::bytes(bytes))),
    );
    let obstacle = site.obstacle.iter().map(|why| format!("before a promotion: {why}"));
    let texts = [facts.join("; ")].into_iter().chain(obstacle);
    let own = texts.flat_map(|text| print::wrap(&print::inline(&text), width, 2));
    let replaced = if status.primary.is_none() && site.stage != SiteStage::Leading { 1..2 } else { 2..2 };
    lines.splice(replaced, own);
    if let Some(head) = lines.first_mut().filter(|_| site.stage == SiteStage::Following) {
        let state =
            if site.is_well { colors.good("following") } else { colors.warning("following, not ready") };
        *head = format!("{}  {}  {state}", colors.bold(&status.cluster), status.engine);
    }
}
