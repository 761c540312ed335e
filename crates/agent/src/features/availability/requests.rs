//! Shows the cluster's availability.

use std::time::Duration;

use trine_api::{ApiError, AvailabilityReport, AvailabilitySummary, Month};
use trine_protocol::Moment;

use super::Context;
use super::collector::MonthCollector;

/// How long the report on an earlier month is used again. For a new one, the other nodes send megabytes over
/// the connections that also carry the renewals of leases.
const MAX_AGE: Duration = Duration::from_secs(10);

/// The availability in the present month, as far as it is counted.
pub(crate) fn summary(node: &Context) -> Option<AvailabilitySummary> {
    node.probes.report.borrow().as_ref().map(|report| report.summary.clone())
}

/// The report on a month. `None`: the present month. An earlier month is collected from all nodes.
///
/// # Errors
/// [`ApiError`]: the availability is not measured, or not counted yet.
pub(crate) async fn report(node: &Context, month: Option<Month>) -> Result<AvailabilityReport, ApiError> {
    let present = node
        .probes
        .report
        .borrow()
        .clone()
        .ok_or_else(|| ApiError::failed("the availability is not known yet; try again in 10 s"))?;
    match month.filter(|month| month.to_string() != present.summary.month) {
        None => Ok((*present).clone()),
        Some(month) => {
            let mut earlier = node.probes.earlier.lock().await;
            let is_recent = |(at, report): &&(Moment, AvailabilityReport)| {
                report.summary.month == month.to_string() && node.clock.now().since(*at) < MAX_AGE
            };
            if let Some((_, report)) = earlier.as_ref().filter(is_recent) {
                return Ok(report.clone());
            }
            let mut collector = MonthCollector::new(month);
            collector.update(node).await;
            let report = collector.report(node, None).await;
            *earlier = Some((node.clock.now(), report.clone()));
            Ok(report)
        }
    }
}
