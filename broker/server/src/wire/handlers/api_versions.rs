//! `ApiVersions` 0–4: the table of [`super::SERVED`].
//!
//! A version that is too new gets a version 0 response with error 35 and the supported range, so the client
//! can retry. The features `group.version` and `transaction.version` tell clients which protocols to use. The
//! configuration sets the second, and no request changes either.
//!
//! logferry's own APIs are advertised only to clients that identify as `logferry`, so other clients never see
//! unknown API keys.

use broker_protocol::{
    ErrorCode,
    messages::{
        ApiVersionsRequest, ApiVersionsResponse,
        api_versions::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey},
    },
};

use super::Context;

/// First version in which clients name their software.
const NAMED_SOFTWARE: i16 = 3;

/// The software name that logferry's client sends.
const OUR_SOFTWARE: &str = "logferry";

pub(super) fn handle(
    context: &Context<'_>,
    version: i16,
    request: ApiVersionsRequest,
) -> ApiVersionsResponse {
    let ApiVersionsRequest {
        client_software_name,
        client_software_version,
    } = request;
    let named =
        is_software_word(&client_software_name) && is_software_word(&client_software_version);
    if version >= NAMED_SOFTWARE && !named {
        let error_code = ErrorCode::InvalidRequest.code();
        return ApiVersionsResponse {
            error_code,
            ..ApiVersionsResponse::default()
        };
    }
    let is_ours = version >= NAMED_SOFTWARE && client_software_name == OUR_SOFTWARE;
    // Each feature's name, its level and its highest level.
    let features = [
        ("group.version", 1, 1),
        (
            "transaction.version",
            context.broker.config.transactions.version,
            2,
        ),
    ];
    let supported = features.map(|(name, _, max_version)| SupportedFeatureKey {
        name: name.into(),
        min_version: 1,
        max_version,
    });
    let finalized = features.map(|(name, level, _)| FinalizedFeatureKey {
        name: name.into(),
        max_version_level: level,
        min_version_level: level,
    });
    ApiVersionsResponse {
        supported_features: supported.into(),
        finalized_features_epoch: 1,
        finalized_features: finalized.into(),
        api_keys: rows(is_ours),
        ..ApiVersionsResponse::default()
    }
}

/// The response to a version above the table, to be encoded as version 0.
pub(super) fn too_new() -> ApiVersionsResponse {
    ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: rows(false),
        ..ApiVersionsResponse::default()
    }
}

fn rows(to_ours: bool) -> Vec<ApiVersion> {
    let row = |row: &super::ServedApi| ApiVersion {
        api_key: row.api.code(),
        min_version: row.min,
        max_version: row.max,
    };
    let offered = super::SERVED
        .iter()
        .filter(|row| to_ours || !row.api.is_ours());
    offered.map(row).collect()
}

/// Kafka's rule (KIP-511): letters and digits, inside also `-` and `.`.
fn is_software_word(word: &str) -> bool {
    let inside = word
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '.');
    let ends = [word.chars().next(), word.chars().next_back()];
    inside
        && ends
            .iter()
            .all(|end| end.is_some_and(|c| c.is_ascii_alphanumeric()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_words_follow_kafkas_rule() {
        for good in ["librdkafka", "apache-kafka-java", "4.3.1", "a"] {
            assert!(is_software_word(good), "{good}");
        }
        for bad in ["", "-a", "a.", "a b", "ä"] {
            assert!(!is_software_word(bad), "{bad}");
        }
    }
}
