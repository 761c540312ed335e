//! Copies accounts and scheduled events as the source describes them now. The statements that have changed
//! them there are never repeated here.

use crate::error::{MoveResult, answer};
use crate::memo::digest;
use crate::server::Session;
use crate::state::{Move, log};

/// Statements of one session, of which each needs the one before.
pub(crate) type Step = Vec<Vec<u8>>;

pub(crate) fn step(statement: impl Into<Vec<u8>>) -> Step {
    vec![statement.into()]
}

#[derive(Default, Hash)]
pub(crate) struct Definition {
    pub(crate) name: String,
    /// Takes away what an earlier definition has given.
    pub(crate) reset: String,
    pub(crate) removal: String,
    pub(crate) creation: Vec<Step>,
    /// These go when another object goes, and may be repeated.
    pub(crate) grants: Vec<Step>,
}

/// Runs steps until no further one succeeds, because one may need a later one. Returns the errors of the
/// rest.
pub(crate) async fn run_steps(
    target: &mut Session,
    mut steps: Vec<(&str, &Step)>,
) -> MoveResult<Vec<String>> {
    loop {
        let (mut errors, before) = (Vec::new(), steps.len());
        for (name, step) in std::mem::take(&mut steps) {
            for statement in step {
                if let Err(why) = answer(target.run(statement).await)? {
                    errors.push(format!("{name} is not complete in {why}"));
                    steps.push((name, step));
                    break;
                }
            }
            if step.len() > 1 {
                target.run(crate::server::MYSQL_SESSION).await?;
            }
        }
        if steps.len() == before {
            return Ok(errors);
        }
    }
}

/// The creations of `new`, and then the grants of `all`.
pub(crate) fn steps<'a>(
    new: impl IntoIterator<Item = &'a Definition>,
    all: &'a [Definition],
) -> Vec<(&'a str, &'a Step)> {
    let parts =
        new.into_iter().map(|one| (one, &one.creation)).chain(all.iter().map(|one| (one, &one.grants)));
    parts.flat_map(|(one, steps)| steps.iter().map(|step| (one.name.as_str(), step))).collect()
}

/// Brings the cluster up to date. The comparison names what fails. `regrants`: also if nothing has changed.
pub(crate) async fn synchronize(
    work: &Move,
    target: &mut Session,
    all: &[Definition],
    regrants: bool,
) -> MoveResult {
    let known = work.memo.borrow().definitions.clone();
    // Others can read the digests, and must not be able to try passwords against them.
    let entry = |one: &Definition| (digest(&(one, &work.source.password)), one.removal.clone());
    let changed: Vec<&Definition> =
        all.iter().filter(|one| known.get(&one.name) != Some(&entry(one))).collect();
    let gone = known.iter().filter(|(name, _)| all.iter().all(|one| one.name != **name));
    let resets = changed.iter().filter(|one| known.contains_key(&one.name)).map(|one| &one.reset);
    let mut kept = Vec::new();
    for (name, old) in gone {
        // It may still own something here.
        if !old.1.is_empty() && answer(target.run(&old.1).await)?.is_err() {
            kept.push((name.clone(), old.clone()));
        }
    }
    for reset in resets.filter(|reset| !reset.is_empty()) {
        answer(target.run(reset).await)?.err().iter().for_each(log);
    }
    if regrants || !changed.is_empty() {
        run_steps(target, steps(changed, all)).await?.iter().for_each(log);
    }
    let entries = all.iter().map(|one| (one.name.clone(), entry(one))).chain(kept).collect();
    work.remember(target, |memo| memo.definitions = entries).await
}
