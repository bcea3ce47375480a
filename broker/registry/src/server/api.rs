//! Confluent's REST interface as a pure function: from a request and the catalog to an answer and its records.

mod delete;
mod read;
mod register;
mod settings;

use std::cell::RefCell;

use broker_avro::budget::Budget;
use bytes::Bytes;
use hyper::{Method, StatusCode, Uri};
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

use self::settings::Setting;
use super::catalog::{Catalog, OnConflict, Version};
use super::records::CatalogChange;
use crate::subject::{context_named, context_of, join, qualified};

/// A request with its path and query decoded.
#[derive(Debug)]
pub(super) struct Request {
    method: Method,
    /// The context of subjects that name none, from a path that begins with `/contexts/NAME`.
    context: String,
    path: Vec<String>,
    query: Vec<(String, String)>,
    body: Bytes,
}

/// The body of a response, and the records that must be stored before it is sent.
#[derive(Debug)]
pub(super) struct ApiResponse {
    pub(super) body: Value,
    pub(super) changes: Vec<CatalogChange>,
    pub(super) on_conflict: OnConflict,
    /// True if the subject lacks the schema and another one has supplied it. A newer catalog may answer differently.
    pub(super) is_fallback: bool,
}

/// An error response. The code is Confluent's, and begins with the HTTP status.
#[derive(Debug, Clone)]
pub(super) struct ApiError {
    pub(super) code: u32,
    pub(super) message: String,
}

type ApiResult = Result<ApiResponse, ApiError>;

/// A request in front of the catalog.
#[derive(Clone, Copy)]
struct ApiCall<'a> {
    catalog: &'a Catalog,
    request: &'a Request,
    budget: &'a RefCell<Budget>,
}

pub(super) fn answer(catalog: &Catalog, request: &Request) -> ApiResult {
    let budget = &RefCell::default();
    let answered = route(ApiCall {
        catalog,
        request,
        budget,
    });
    // If the budget ran out, the answer is unreliable.
    let within = budget.borrow().check();
    within.map_err(|over| ApiError::new(42201, format!(
        "Invalid schema: {over}; simplify its defaults and unions, or choose a level that compares fewer versions"
    )))?;
    answered
}

fn route(call: ApiCall<'_>) -> ApiResult {
    let request = call.request;
    let path: Vec<_> = request.path.iter().map(String::as_str).collect();
    match (request.method.as_str(), path.as_slice()) {
        ("GET", []) => Ok(json!({}).into()),
        ("GET", ["contexts"]) => Ok(call.contexts().into()),
        ("GET", ["schemas"]) => Ok(call.schemas().into()),
        ("GET", ["schemas", "types"]) => Ok(json!(["JSON", "PROTOBUF", "AVRO"]).into()),
        ("GET", ["schemas", "ids", id, part @ ..]) => call.by_id(id, part),
        ("GET", ["schemas", "guids", guid]) => call.by_guid(guid).map(ApiResponse::from),
        ("GET", ["subjects"]) => Ok(call.subjects().into()),
        ("GET", ["subjects", subject, "versions"]) => call.numbers(subject).map(ApiResponse::from),
        ("GET", ["subjects", subject, "versions", version, part @ ..]) => {
            call.by_version(subject, version, part)
        }
        ("POST", ["subjects", subject]) => call.look_up(subject),
        ("POST", ["subjects", subject, "versions"]) => call.register(subject),
        (
            "POST",
            [
                "compatibility",
                "subjects",
                subject,
                "versions",
                version @ ..,
            ],
        ) if version.len() < 2 => call
            .test(subject, version.first().copied())
            .map(ApiResponse::from),
        ("DELETE", ["subjects", subject]) => call.delete_subject(subject),
        ("DELETE", ["subjects", subject, "versions", version]) => {
            call.delete_version(subject, version)
        }
        (_, ["config"]) => call.setting(Setting::Config, None),
        (_, ["config", subject]) => call.setting(Setting::Config, Some(subject)),
        (_, ["mode"]) => call.setting(Setting::Mode, None),
        (_, ["mode", subject]) => call.setting(Setting::Mode, Some(subject)),
        _ => Err(ApiError::no_page()),
    }
}

impl Request {
    pub(super) fn new(method: Method, uri: &Uri) -> Result<Self, ApiError> {
        let decode = |text: &str| match percent_decode_str(text).decode_utf8() {
            Ok(text) => Ok(text.into_owned()),
            Err(_) => Err(ApiError::new(400, "the URL is not UTF-8")),
        };
        let pair = |pair: &str| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((decode(name)?, decode(&value.replace('+', " "))?))
        };
        let segments = uri.path().split('/').filter(|segment| !segment.is_empty());
        let mut path: Vec<String> = segments.map(decode).collect::<Result<_, _>>()?;
        let mut context = String::new();
        if let [first, name, _, ..] = path.as_slice()
            && first == "contexts"
        {
            context = context_named(name);
            path.drain(..2);
        }
        let subject = match path.as_mut_slice() {
            [first, subject, ..] if ["subjects", "config", "mode"].contains(&first.as_str()) => {
                Some(subject)
            }
            [first, _, subject, ..] if first == "compatibility" => Some(subject),
            _ => None,
        };
        if let Some(subject) = subject {
            *subject = qualified(subject, &context);
        }
        Ok(Self {
            method,
            context,
            path,
            query: uri
                .query()
                .unwrap_or_default()
                .split('&')
                .map(pair)
                .collect::<Result<_, ApiError>>()?,
            body: Bytes::new(),
        })
    }

    /// Returns true unless the request may change something.
    pub(super) fn only_reads(&self) -> bool {
        let is_lookup = self.method == Method::POST && self.path.len() == 2;
        self.method == Method::GET || is_lookup || self.is_compatibility_check()
    }

    /// Returns true for a test of compatibility.
    pub(super) fn is_compatibility_check(&self) -> bool {
        self.path
            .first()
            .is_some_and(|first| first == "compatibility")
    }

    /// Returns true if the request brings a schema, which may take the whole budget.
    pub(super) fn has_schema_body(&self) -> bool {
        self.method == Method::POST
    }

    /// Adds the body, which is read only after the caller's rights are checked.
    pub(super) fn with_body(self, body: Bytes) -> Self {
        Self { body, ..self }
    }

    fn parameter(&self, name: &str) -> Option<&str> {
        let found = self.query.iter().find(|(own, _)| own == name);
        found.map(|(_, value)| value.as_str())
    }

    fn flag(&self, name: &str) -> bool {
        self.parameter(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    fn json(&self) -> Result<Value, ApiError> {
        let body = broker_client::protocol::saved_text::bytes_without_bom(&self.body);
        serde_json::from_slice(body)
            .map_err(|error| ApiError::new(400, format!("the body is not JSON: {error}")))
    }
}

impl<'a> ApiCall<'a> {
    /// The versions of a subject that has some.
    fn versions(self, subject: &str, with_deleted: bool) -> Result<Vec<&'a Version>, ApiError> {
        let versions = self.catalog.versions(subject, with_deleted);
        if versions.is_empty() {
            return Err(ApiError::new(
                40401,
                format!("Subject '{subject}' not found."),
            ));
        }
        Ok(versions)
    }

    /// Runs a search under a subject. If that is in the default context and finds nothing, the search goes on under
    /// its namesakes in the other contexts.
    fn in_any_context(
        self,
        subject: &str,
        search: impl Fn(&str) -> Result<&'a Version, ApiError>,
    ) -> Result<&'a Version, ApiError> {
        let found = search(subject);
        if found.is_ok() || !context_of(subject).is_empty() {
            return found;
        }
        let mut contexts = self.catalog.named_contexts();
        contexts
            .find_map(|context| search(&join(context, subject)).ok())
            .map_or(found, Ok)
    }

    /// Finds a version by its number, `latest` or `-1`.
    fn version(
        self,
        subject: &str,
        wanted: &str,
        with_deleted: bool,
    ) -> Result<&'a Version, ApiError> {
        let number = match wanted.trim().parse::<i32>() {
            Ok(number @ 1..) => Some(number),
            Ok(-1) => None,
            _ if wanted.eq_ignore_ascii_case("latest") => None,
            _ => {
                return Err(ApiError::new(
                    42202,
                    format!("`{wanted}` is not a version: use 1 or more, or latest"),
                ));
            }
        };
        let mut versions = self.versions(subject, with_deleted)?.into_iter();
        versions
            .rfind(|version| number.is_none_or(|number| number == version.number))
            .ok_or_else(|| ApiError::new(40402, format!("Version {wanted} not found.")))
    }
}

impl From<Value> for ApiResponse {
    fn from(body: Value) -> Self {
        Self::new(body, Vec::new())
    }
}

impl ApiResponse {
    const fn new(body: Value, changes: Vec<CatalogChange>) -> Self {
        Self {
            body,
            changes,
            on_conflict: OnConflict::Ignore,
            is_fallback: false,
        }
    }

    /// The answer about a version that a search under `subject` has found.
    fn about(found: &Version, subject: &str, body: Value) -> Self {
        Self {
            is_fallback: found.subject != subject,
            ..body.into()
        }
    }
}

impl ApiError {
    pub(super) fn new(code: u32, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message }
    }

    pub(super) fn store(problem: &str) -> Self {
        Self::new(50001, format!("Error in the backend data store: {problem}"))
    }

    fn no_page() -> Self {
        Self::new(404, "HTTP 404 Not Found")
    }

    pub(super) const fn is_not_found(&self) -> bool {
        self.code / 100 == 404
    }

    pub(super) fn status(&self) -> StatusCode {
        let status = if self.code < 1_000 {
            self.code
        } else {
            self.code / 100
        };
        let status = u16::try_from(status)
            .ok()
            .and_then(|status| status.try_into().ok());
        status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}
