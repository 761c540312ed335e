//! Does what the rule of replacements says, once a second.

use tokio::task::JoinSet;
use tokio::time::Instant;
use trine_protocol::{Change, ClusterState, NextReplacement, ReplacedPart, ReplacementRule, ReplacementStep};

use super::{Driver, Situation};

#[derive(Default)]
pub(super) struct Replacer {
    rule: ReplacementRule,
    work: JoinSet<()>,
    not_before: Option<Instant>,
}

impl Replacer {
    pub(super) fn step(&mut self, driver: &Driver, state: &ClusterState, seen: &Situation) {
        self.work.try_join_next();
        let is_due = self.work.is_empty() && self.not_before <= Some(Instant::now());
        let Some(policy) = seen.policy.filter(|_| is_due) else { return };
        self.not_before = Some(seen.next_second);
        // The alarm about a program lasts while the program is tried again.
        let history =
            state.replacements.current.as_ref().and_then(|of| state.replacements.nodes.get(&of.node));
        let progress = |text: String| match history.and_then(|history| history.failure.as_ref()) {
            Some(why) => Some((format!("{text}. The last attempt has failed: {why}"), true)),
            None => Some((text, false)),
        };
        self.rule.set_without_state(seen.without_state.clone());
        match self.rule.next(state, &seen.view.disk_reports(), &policy, driver.clock.now()) {
            NextReplacement::Nothing => show(driver, None),
            NextReplacement::Wait(text) => show(driver, progress(text)),
            NextReplacement::Stopped(text) => show(driver, Some((text, true))),
            NextReplacement::Take(step) => {
                let can_wait = matches!(&step, ReplacementStep::Begin(new) if !state.writes_wait_for(new));
                self.work.spawn(take(driver.clone(), step, can_wait));
            }
            NextReplacement::Run(of) => {
                show(driver, progress(format!("{of} is being replaced: {} runs replace.machine", driver.me)));
                let driver = driver.clone();
                self.work.spawn(async move {
                    if let Err(why) = driver.effects.provide_machine(&of).await {
                        take(driver, ReplacementStep::Fail { id: of.id, why }, false).await;
                    }
                });
            }
        }
    }
}

async fn take(driver: Driver, step: ReplacementStep, can_wait: bool) {
    match &step {
        ReplacementStep::Begin(new) if can_wait => {
            let action = if new.part == ReplacedPart::Machine { "replace-machine" } else { "replace-volume" };
            if let Err(why) = driver.effects.ask_observer(action, &new.node, &new.to_string()).await {
                return show(&driver, Some((format!("the replacement of {new} waits: {why}"), false)));
            }
        }
        ReplacementStep::End { .. } => show(&driver, None),
        _ => {}
    }
    tracing::info!(?step, "a replacement takes a step");
    let _ = driver.effects.record(Change::Replace(step)).await;
}

fn show(driver: &Driver, text: Option<(String, bool)>) {
    driver.progress.send_modify(|progress| progress.replacement = text);
}
