//! The compatibility level and the mode, for a subject, a context or all contexts.

use serde_json::{Map, Value, json};

use super::{ApiCall, ApiError, ApiResponse, ApiResult};
use crate::server::catalog::GLOBAL_CONTEXT;
use crate::server::records::RecordKey;
use crate::subject::{context_of, join};

const LEVEL_FIELD: &str = "compatibilityLevel";

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Setting {
    Config,
    Mode,
}

/// A compatibility level.
#[derive(Clone, Copy)]
pub(super) struct Level {
    pub(super) name: &'static str,
    /// The new schema must read old data.
    pub(super) backward: bool,
    /// The old schema must read new data.
    pub(super) forward: bool,
    /// All versions count, not only the latest.
    pub(super) is_transitive: bool,
}

const fn level(name: &'static str, backward: bool, forward: bool, is_transitive: bool) -> Level {
    Level {
        name,
        backward,
        forward,
        is_transitive,
    }
}

const DEFAULT_LEVEL: Level = level("BACKWARD", true, false, false);
const LEVELS: [Level; 7] = [
    level("NONE", false, false, false),
    DEFAULT_LEVEL,
    level("BACKWARD_TRANSITIVE", true, false, true),
    level("FORWARD", false, true, false),
    level("FORWARD_TRANSITIVE", false, true, true),
    level("FULL", true, true, false),
    level("FULL_TRANSITIVE", true, true, true),
];

/// The modes in which a subject can change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    ReadWrite,
    /// Requests bring their own ids, and compatibility is not checked.
    Import,
}

/// The mode that overrides the modes of subjects.
const OVERRIDE: &str = "READONLY_OVERRIDE";
const MODES: [&str; 4] = ["READWRITE", "READONLY", OVERRIDE, "IMPORT"];

impl Setting {
    fn key(self, subject: Option<&str>) -> RecordKey {
        let subject = subject.map(str::to_owned);
        match self {
            Self::Config => RecordKey::Config { subject },
            Self::Mode => RecordKey::Mode { subject },
        }
    }
}

impl<'a> ApiCall<'a> {
    /// Returns a field of the settings of the subject, of its context and of all contexts, in that order. The
    /// settings without a subject are those of the default context.
    fn inherited(
        self,
        setting: Setting,
        subject: Option<&str>,
        field: &str,
    ) -> impl Iterator<Item = &'a Value> {
        let context =
            Some(context_of(subject.unwrap_or_default())).filter(|context| !context.is_empty());
        let scopes = [
            subject.map(str::to_owned),
            context.map(|context| join(context, "")),
            Some(join(GLOBAL_CONTEXT, "")),
        ];
        let values = scopes.into_iter().filter_map(move |scope| {
            self.catalog
                .value(&setting.key(scope.as_deref()))?
                .get(field)
        });
        values.filter(|value| !value.is_null())
    }

    fn effective(self, setting: Setting, subject: Option<&str>, field: &str) -> Option<&'a Value> {
        self.inherited(setting, subject, field).next()
    }

    fn level_of(self, subject: Option<&str>) -> Level {
        let name = self
            .effective(Setting::Config, subject, LEVEL_FIELD)
            .and_then(Value::as_str);
        LEVELS
            .into_iter()
            .find(|level| Some(level.name) == name)
            .unwrap_or(DEFAULT_LEVEL)
    }

    fn mode_of(self, subject: Option<&str>) -> &'a str {
        let modes = || {
            self.inherited(Setting::Mode, subject, "mode")
                .filter_map(Value::as_str)
        };
        let overriding = modes().find(|mode| *mode == OVERRIDE);
        overriding.or_else(|| modes().next()).unwrap_or("READWRITE")
    }

    pub(super) fn level(self, subject: &str) -> Level {
        self.level_of(Some(subject))
    }

    pub(super) fn normalizes(self, subject: &str) -> bool {
        self.effective(Setting::Config, Some(subject), "normalize") == Some(&Value::Bool(true))
    }

    pub(super) fn writable(self, subject: &str) -> Result<Mode, ApiError> {
        match self.mode_of(Some(subject)) {
            "READWRITE" => Ok(Mode::ReadWrite),
            "IMPORT" => Ok(Mode::Import),
            _ => Err(ApiError::new(
                42205,
                format!("Subject {subject} is in read-only mode"),
            )),
        }
    }

    pub(super) fn setting(self, setting: Setting, subject: Option<&str>) -> ApiResult {
        let of_context = join(&self.request.context, "");
        let subject = Some(subject.unwrap_or(&of_context)).filter(|subject| !subject.is_empty());
        let is_global = |subject: &&str| *subject == join(GLOBAL_CONTEXT, "");
        let (key, method) = (setting.key(subject), self.request.method.as_str());
        if let (Setting::Config, Some(subject), "PUT" | "DELETE") = (setting, subject, method) {
            self.writable(subject)?;
        }
        let missing =
            subject.filter(|subject| !is_global(subject) && self.catalog.value(&key).is_none());
        let (body, stored) = match (method, missing) {
            ("GET", Some(subject)) if !self.request.flag("defaultToGlobal") => {
                let code = if setting == Setting::Config {
                    40408
                } else {
                    40409
                };
                return Err(ApiError::new(
                    code,
                    format!("Subject '{subject}' does not have a setting of its own"),
                ));
            }
            ("GET", _) => return Ok(self.shown(setting, subject).into()),
            ("DELETE", Some(subject)) => {
                return Err(ApiError::new(
                    40401,
                    format!("Subject '{subject}' not found."),
                ));
            }
            ("DELETE", None) => (self.shown(setting, subject), None),
            ("PUT", _) => {
                let mut stored = self
                    .catalog
                    .value(&key)
                    .and_then(Value::as_object)
                    .cloned()
                    .unwrap_or_default();
                stored.extend(subject.map(|subject| ("subject".to_owned(), subject.into())));
                let body = match setting {
                    Setting::Config => self.put_config(&mut stored)?,
                    Setting::Mode => self.put_mode(subject, &mut stored)?,
                };
                (body, Some(stored.into()))
            }
            _ => return Err(ApiError::new(405, "HTTP 405 Method Not Allowed")),
        };
        let changes = vec![(key, stored)];
        Ok(ApiResponse::new(body, changes))
    }

    fn shown(self, setting: Setting, subject: Option<&str>) -> Value {
        match (setting, self.effective(setting, subject, "normalize")) {
            (Setting::Mode, _) => json!({ "mode": self.mode_of(subject) }),
            (Setting::Config, None) => json!({ LEVEL_FIELD: self.level_of(subject).name }),
            (Setting::Config, Some(normalize)) => {
                json!({ LEVEL_FIELD: self.level_of(subject).name, "normalize": normalize })
            }
        }
    }

    fn put_config(self, stored: &mut Map<String, Value>) -> Result<Value, ApiError> {
        let (body, mut echo) = (self.request.json()?, Map::new());
        if let Some(wanted) = body.get("compatibility").filter(|wanted| !wanted.is_null()) {
            let name = one_of(&LEVELS.map(|level| level.name), wanted, 42203)?;
            stored.insert(LEVEL_FIELD.to_owned(), name.into());
            echo.insert("compatibility".to_owned(), name.into());
        }
        if let Some(normalize) = body
            .get("normalize")
            .filter(|normalize| normalize.is_boolean())
        {
            stored.insert("normalize".to_owned(), normalize.clone());
            echo.insert("normalize".to_owned(), normalize.clone());
        }
        if echo.is_empty() {
            return Err(ApiError::new(
                42203,
                "the request sets neither `compatibility` nor `normalize`",
            ));
        }
        Ok(echo.into())
    }

    fn put_mode(
        self,
        subject: Option<&str>,
        stored: &mut Map<String, Value>,
    ) -> Result<Value, ApiError> {
        let mode = one_of(
            &MODES,
            self.request.json()?.get("mode").unwrap_or(&Value::Null),
            42204,
        )?;
        let mut live = self.catalog.all().filter(|version| !version.is_deleted);
        let is_entering =
            mode == "IMPORT" && self.mode_of(subject) != mode && !self.request.flag("force");
        if is_entering && live.any(|version| version.is_within(subject)) {
            return Err(ApiError::new(
                42205,
                "Cannot import since found existing subjects; add force=true",
            ));
        }
        stored.insert("mode".to_owned(), mode.into());
        Ok(json!({ "mode": mode }))
    }
}

fn one_of(names: &[&'static str], wanted: &Value, code: u32) -> Result<&'static str, ApiError> {
    let found = names.iter().find(|name| {
        wanted
            .as_str()
            .is_some_and(|wanted| wanted.eq_ignore_ascii_case(name))
    });
    found.copied().ok_or_else(|| {
        ApiError::new(
            code,
            format!("the value must be one of {}", names.join(", ")),
        )
    })
}
