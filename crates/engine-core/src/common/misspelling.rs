//! Finds the setting that a misspelt name means.

/// How a suggestion begins.
pub const DID_YOU_MEAN: &str = "; did you mean ";

/// The end of a message that refuses `name`. Empty if the name is known, or if no known name is near.
pub fn suggestion(name: &str, known: &[String]) -> String {
    // Among short names, two slips often lead to a real setting of another version.
    let slips = if name.len() < 12 { 1..=1 } else { 1..=2 };
    match known.iter().map(|other| (strsim::osa_distance(name, other), other)).min() {
        Some((distance, meant)) if slips.contains(&distance) => format!("{DID_YOU_MEAN}{meant}?"),
        _ => String::new(),
    }
}
