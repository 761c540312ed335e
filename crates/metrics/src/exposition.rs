//! The text of all metrics, as Prometheus and others read it.

use prometheus_client::encoding::{prometheus_text, text as open_metrics_text};

use crate::Metrics;

/// A format for the text of the metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpositionFormat {
    /// The text format of Prometheus, version 0.0.4.
    Prometheus,
    /// OpenMetrics 1.0.
    OpenMetrics,
}

impl ExpositionFormat {
    /// Chooses the format for a request with this `Accept` header. OpenMetrics is used only for a client that
    /// asks for it, and does not prefer plain text.
    #[must_use]
    pub fn from_accept(accept: &str) -> Self {
        let open_metrics = quality(accept, "application/openmetrics-text");
        if open_metrics > 0.0 && open_metrics >= quality(accept, "text/plain") {
            Self::OpenMetrics
        } else {
            Self::Prometheus
        }
    }

    /// The value of the `Content-Type` header.
    #[must_use]
    pub const fn content_type(self) -> &'static str {
        match self {
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

/// How much a client wants a media type: from 0 (not at all) to 1.
fn quality(accept: &str, media_type: &str) -> f32 {
    let wanted = |part: &str| {
        let mut words = part.split(';').map(str::trim);
        let is_it = words.next().is_some_and(|name| name.eq_ignore_ascii_case(media_type));
        let quality: Option<f32> = words.find_map(|word| word.strip_prefix("q=")?.parse().ok());
        is_it.then_some(quality.unwrap_or(1.0))
    };
    accept.split(',').filter_map(wanted).fold(0.0, f32::max)
}

impl Metrics {
    /// Writes all metrics that have a value. Reads only memory.
    #[must_use]
    pub fn encode(&self, format: ExpositionFormat) -> String {
        let mut text = String::with_capacity(64 << 10);
        // Writing to a string never fails.
        let _ = match format {
            ExpositionFormat::Prometheus => prometheus_text::encode(&mut text, self.registry()),
            ExpositionFormat::OpenMetrics => open_metrics_text::encode(&mut text, self.registry()),
        };
        text
    }
}

#[cfg(test)]
mod tests;
