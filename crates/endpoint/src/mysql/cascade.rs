//! Recognizes a multi-table `DELETE` that would stop each standby and each restore of MySQL.
//!
//! If a statement deletes a parent, the cascade removes its child. MySQL then logs the statement's own
//! deletion of the child too, and a replica no longer finds that row (MySQL's bug 80821).

use super::tokens::{bare, is_one_of, quoted};

pub(super) const REMEDY: &str =
    "a DELETE from both sides of a cascading foreign key stops replicas: delete from one table at a time";

/// The tables or aliases between `DELETE` and the join, if the statement has that form.
fn targets<'a>(words: &'a [&'a [u8]]) -> Option<&'a [&'a [u8]]> {
    let mut parts = words.split(|word| is_one_of(word, &["from"]));
    let (before, after) = (parts.next()?, parts.next()?);
    let list = if before.iter().any(|word| !is_one_of(word, &["low_priority", "quick", "ignore"])) {
        before
    } else {
        after.get(..after.iter().position(|word| is_one_of(word, &["using"]))?)?
    };
    (list.contains(&&b","[..]) && !list.iter().any(|word| is_one_of(word, &["where"]))).then_some(list)
}

/// The SQL condition under which the statement must be refused. `words` are its tokens after `DELETE`.
pub(super) fn condition(words: &[&[u8]]) -> Option<String> {
    let targets: Vec<&[u8]> = targets(words)?.iter().map(|word| bare(word)).collect();
    let join = words.split(|word| is_one_of(word, &["where"])).next()?;
    let names: Vec<&[u8]> =
        join.iter().filter(|word| !is_one_of(word, &["as"])).map(|word| bare(word)).collect();
    let is_name = |word: &&[u8]| {
        word.first().is_some_and(|first| !first.is_ascii_punctuation() || b"_$".contains(first))
    };
    let list = |all: Vec<&[u8]>| all.into_iter().filter(is_name).map(quoted).collect::<Vec<_>>().join(", ");
    // An alias follows its table.
    let aliased = names.windows(2).filter_map(|pair| match pair {
        [table, alias] if is_name(alias) && targets.contains(alias) => Some(*table),
        _ => None,
    });
    let (deleted, all) = (list(aliased.chain(targets.iter().copied()).collect()), list(names.clone()));
    // The cascade may pass through a table that is only joined.
    let has_key = |child: &str, parent: &str| {
        format!(
            "EXISTS (SELECT 1 FROM information_schema.referential_constraints WHERE delete_rule = 'CASCADE' \
             AND (constraint_schema = DATABASE() OR constraint_schema IN ({all})) \
             AND table_name IN ({child}) AND referenced_table_name IN ({parent}))"
        )
    };
    let (to_child, from_parent) = (has_key(&deleted, &all), has_key(&all, &deleted));
    Some(format!("@@foreign_key_checks AND {to_child} AND {from_parent}"))
}

#[cfg(test)]
mod tests {
    use super::super::tokens::tokens;
    use super::*;

    fn deleted(text: &str) -> Option<String> {
        let words: Vec<&[u8]> = tokens(text.as_bytes(), true).map(|(_, token)| token).skip(1).collect();
        Some(condition(&words)?.split_once("AND table_name IN (")?.1.split_once(')')?.0.to_owned())
    }

    #[test]
    fn only_several_targets_are_asked_about() {
        for text in [
            "delete p, c from parent p join `child` as c on c.p = p.id join other o using (id)",
            "DELETE IGNORE FROM parent.*, app.child USING parent, app.child, other WHERE 1",
        ] {
            let found = deleted(text).unwrap();
            assert!(
                found.contains("'parent'") && found.contains("'child'") && !found.contains("other"),
                "{found}"
            );
        }
        for text in [
            "delete from t where id in (1, 2)",
            "delete from t partition (a, b) order by a, b",
            "delete a from a, b join c using (id)",
            "delete from a using a, b",
            "delete from t where (a, b) = (1, 2) and match (c) against (convert(d using utf8mb4))",
            "delete",
        ] {
            assert_eq!(deleted(text), None, "{text}");
        }
    }
}
