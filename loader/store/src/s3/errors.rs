//! Classifies the failures of requests, and gives each its advice.

use std::error::Error as StdError;

use object_store::client::{HttpError, HttpErrorKind};
use reqwest::{Response, StatusCode};

use crate::error::Cause;
use crate::{Error, Operation, StorePath, chain};

const MAX_BODY_BYTES: usize = 64 << 10;
const CHECK_RIGHTS: &str = "allow this identity to get, put, delete and list below the dataset and the table; if the bucket demands encryption, set `s3.encryption`";
const CHECK_ENDPOINT: &str =
    "check `s3.endpoint` or AWS_ENDPOINT_URL, its http or https, and that the server is running";

/// The failure to get temporary keys.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoKeys {
    #[error("cannot assume the role {0}: {1}")]
    Role(String, #[source] Cause),
    #[error("the profile's `credential_process` failed: {0}")]
    Process(#[source] Cause),
}

/// A response other than a success.
#[derive(Debug, thiserror::Error)]
#[error("{origin} answered {status}{details}")]
pub(super) struct Refusal {
    origin: String,
    pub(super) status: StatusCode,
    pub(super) code: String,
    details: String,
}

impl Refusal {
    pub(super) async fn read(mut response: Response) -> Self {
        let mut body = Vec::new();
        while body.len() < MAX_BODY_BYTES
            && let Ok(Some(chunk)) = response.chunk().await
        {
            body.extend_from_slice(&chunk);
        }
        let body = String::from_utf8_lossy(&body);
        let document = roxmltree::Document::parse(&body).ok();
        let field = |name: &str| {
            document
                .as_ref()?
                .descendants()
                .find(|node| node.tag_name().name() == name)?
                .text()
        };
        let mut details = String::from_iter(
            ["Code", "Message"]
                .into_iter()
                .filter_map(field)
                .map(|text| format!(": {text:.300}")),
        );
        let region = response
            .headers()
            .get("x-amz-bucket-region")
            .filter(|_| response.status().is_redirection());
        details.extend(
            region
                .and_then(|region| region.to_str().ok())
                .map(|region| format!(" (the bucket is in {region})")),
        );
        Self {
            origin: response.url().origin().ascii_serialization(),
            status: response.status(),
            code: field("Code").unwrap_or_default().to_owned(),
            details,
        }
    }

    fn may_pass(&self) -> bool {
        matches!(self.status.as_u16(), 408 | 409 | 429 | 500 | 502..=504)
            || matches!(
                &*self.code,
                "RequestTimeout" | "IncompleteBody" | "BadDigest"
            )
    }

    fn remedy(&self) -> &'static str {
        match (&*self.code, self.status.as_u16()) {
            ("NoSuchBucket" | "InvalidBucketName", _) => "check the bucket's name, or create it",
            (
                "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidToken" | "InvalidTokenId",
                _,
            ) => {
                "check the keys; those of `[s3]` come first, then AWS_*, then fs.s3a.*, then ~/.aws"
            }
            ("ExpiredToken", _) => {
                "renew the session's keys, or use a role, whose keys logferry renews; the next load resumes"
            }
            (
                "AuthorizationHeaderMalformed"
                | "InvalidRegion"
                | "IllegalLocationConstraintException",
                _,
            )
            | (_, 301 | 307) => "set `s3.region` or AWS_REGION to the bucket's region",
            ("InvalidObjectState", _) => {
                "the object is archived: restore it, and let no lifecycle rule move these files to such a class"
            }
            ("RequestTimeTooSkewed", _) => "correct this machine's clock",
            (_, 403) => CHECK_RIGHTS,
            (_, 501) => {
                "the server must support conditional puts, and any `s3.encryption`; see `logferry docs object-storage`"
            }
            _ if self.may_pass() => {
                "run the command again when the server has recovered, or raise `engine.store_patience`; `check` and `status` never wait"
            }
            ("", _) => CHECK_ENDPOINT,
            _ => "see the server's log",
        }
    }
}

fn cause<T: StdError + 'static>(error: &object_store::Error) -> Option<&T> {
    std::iter::successors(Some(error as &(dyn StdError + 'static)), |&error| {
        error.source()
    })
    .find_map(|error| error.downcast_ref())
}

pub(super) fn refusal(error: &object_store::Error) -> Option<&Refusal> {
    cause(error)
}

/// Returns true if the server has answered with one of these codes.
pub(super) fn has_status(error: &Error, wanted: &[u16]) -> bool {
    matches!(error, Error::Bucket { status: Some(status), .. } if wanted.contains(status))
}

pub(super) fn classify(
    operation: Operation,
    path: &StorePath,
    endpoint: &str,
    error: &object_store::Error,
) -> Error {
    let path = path.clone();
    if let Some(no_keys) = cause::<NoKeys>(error) {
        let remedy = match no_keys {
            NoKeys::Role(..) => {
                "check the keys, the role's name, its trust policy and its external id; the next load resumes"
            }
            NoKeys::Process(_) => "run that command by hand to see its messages",
        };
        let may_pass =
            refusal(error).map_or_else(|| cause::<HttpError>(error).is_some(), Refusal::may_pass);
        return Error::Bucket {
            operation,
            path,
            problem: no_keys.to_string(),
            status: None,
            remedy,
            may_pass,
        };
    }
    let (problem, remedy, may_pass) = match (refusal(error), cause::<HttpError>(error)) {
        (Some(refusal), _) => match (refusal.status.as_u16(), &*refusal.code, operation) {
            (404, "NoSuchKey" | "NoSuchUpload", _) | (404, "", Operation::Stat) => {
                return Error::NotFound { path };
            }
            (304 | 412, _, Operation::Put) => return Error::AlreadyExists { path },
            _ => (refusal.to_string(), refusal.remedy(), refusal.may_pass()),
        },
        (None, Some(http)) => {
            let problem = format!(
                "no answer from {endpoint}, or from the source of its keys: {}",
                chain(http.source().unwrap_or(http))
            );
            match problem.contains("certificate") {
                true => (
                    problem,
                    "name the server's authority in `s3.ca_file`, and use the host that its certificate has",
                    false,
                ),
                false => (
                    problem,
                    CHECK_ENDPOINT,
                    http.kind() != HttpErrorKind::InvalidRequest,
                ),
            }
        }
        // A success whose body is an error, such as the refusal of one key among those to delete.
        (None, None) => {
            let problem = format!("{:.500}", error.to_string());
            let is_denied = problem.contains("AccessDenied");
            return Error::Bucket {
                operation,
                path,
                problem,
                status: is_denied.then_some(403),
                remedy: if is_denied {
                    CHECK_RIGHTS
                } else {
                    CHECK_ENDPOINT
                },
                may_pass: !is_denied,
            };
        }
    };
    Error::Bucket {
        operation,
        path,
        problem,
        status: refusal(error).map(|refusal| refusal.status.as_u16()),
        remedy,
        may_pass,
    }
}
