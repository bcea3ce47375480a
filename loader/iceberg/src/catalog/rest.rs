//! A table in a catalog that speaks Iceberg's REST protocol.

mod vended;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use broker_common::causes::in_full;
use broker_common::sync::Mutex;
use loader_store::s3::{self, RequestSigner, S3Store};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, RequestBuilder, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::sync::OnceCell;

use self::vended::VendedKeys;
use super::{CatalogEntry, CommitOutcome, Table};
use crate::commit::{Commit, NewTable};
use crate::metadata::{MAX_BYTES, TableMetadata};
use crate::{Error, Result};

/// The pauses between the attempts of a read.
const PAUSES: [Duration; 2] = [Duration::from_millis(200), Duration::from_secs(1)];
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'_').remove(b'-').remove(b'.');
const CHECK_ADDRESS: &str = "check `iceberg.catalog`, and that the catalog is running; raise `iceberg.timeout` if it is slow; a proxy counts only in `iceberg.proxy`";

/// The way in which a client proves who it is.
#[derive(Clone)]
#[non_exhaustive]
pub enum Credentials {
    /// None is needed.
    None,
    /// Signature Version 4.
    Signed(RequestSigner),
    /// A bearer token.
    Token(String),
    /// An OAuth client, which fetches its tokens.
    Client {
        /// The address that issues tokens.
        token_url: String,
        /// The client's name.
        id: String,
        /// Its secret.
        secret: String,
        /// The scope of its tokens.
        scope: String,
    },
}

impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Credentials")
    }
}

/// The settings of a [`RestCatalog`].
#[derive(Debug)]
pub struct RestSettings {
    /// The address, without `/v1`.
    pub url: String,
    /// The name of the warehouse, for a server with several.
    pub warehouse: Option<String>,
    /// The client's identity.
    pub credentials: Credentials,
    /// The timeout of each request.
    pub timeout: Duration,
    /// Asks the catalog for keys to the files of its tables.
    pub wants_keys: bool,
}

/// A client for one command.
///
/// After a read has failed for good, all later requests fail at once, so that hundreds of tables do not wait one after
/// another.
#[derive(Debug)]
pub struct RestCatalog {
    client: Client,
    settings: RestSettings,
    namespaces: OnceCell<Namespaces>,
    /// The token that an OAuth client has fetched.
    fetched: Mutex<Option<Credentials>>,
    /// The failure that used up the retries of a call. Later calls fail with it at once.
    given_up: OnceLock<String>,
}

/// The parts of the URL of a namespace that the server's configuration decides.
#[derive(Debug)]
struct Namespaces {
    url: String,
    /// The encoded text between the levels of a name.
    separator: String,
}

struct Response {
    url: String,
    status: StatusCode,
    body: Vec<u8>,
}

/// Builds the client for a [`RestCatalog`].
pub fn http_client(builder: reqwest::ClientBuilder, proxy: Option<&str>) -> Result<Client> {
    let built = proxy
        .map(reqwest::Proxy::all)
        .transpose()
        .and_then(|proxy| {
            proxy
                .into_iter()
                .fold(builder, reqwest::ClientBuilder::proxy)
                .build()
        });
    built.map_err(|error| {
        Error::unsupported(
            format!(
                "cannot use the settings of the catalog: {}",
                in_full(&error.without_url())
            ),
            "give `iceberg.proxy` as http://HOST:PORT",
        )
    })
}

fn escaped(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

impl Response {
    /// Returns a field of the error that the protocol defines.
    fn error_field(&self, name: &str) -> Option<String> {
        let body: Value = serde_json::from_slice(&self.body).ok()?;
        Some(
            body.get("error")?
                .get(name)?
                .as_str()?
                .chars()
                .take(1_000)
                .collect(),
        )
    }

    /// Tells a missing table from a wrong address, which also gives 404.
    fn is_missing(&self) -> bool {
        self.status == StatusCode::NOT_FOUND
            && self
                .error_field("type")
                .is_some_and(|kind| kind.starts_with("NoSuch"))
    }

    fn may_pass(&self) -> bool {
        self.status.is_server_error()
            || matches!(
                self.status,
                StatusCode::REQUEST_TIMEOUT | StatusCode::TOO_MANY_REQUESTS
            )
    }

    /// Amazon's message has another place, and its later lines may repeat the request's keys.
    fn reason_of_denial(&self) -> Option<String> {
        let body: Value = serde_json::from_slice(&self.body).ok()?;
        let message = ["/error/message", "/message", "/Message"]
            .into_iter()
            .find_map(|path| body.pointer(path))?;
        Some(format!(": {:.500}", message.as_str()?.lines().next()?))
    }

    fn failure(&self) -> Error {
        let (said, remedy) = match (
            self.status,
            self.error_field("message"),
            self.body.trim_ascii_start(),
        ) {
            (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _, _) => (
                self.reason_of_denial().unwrap_or_default(),
                "check the token, the OAuth client or the signing of `[iceberg]`, and its rights on the table",
            ),
            (_, Some(message), _) => (format!(": {message}"), "see the catalog's log"),
            (_, None, [b'<', ..]) => (", with HTML instead of JSON".to_owned(), CHECK_ADDRESS),
            (_, None, _) => (
                ", but not as Iceberg's protocol demands".to_owned(),
                CHECK_ADDRESS,
            ),
        };
        Error::catalog(
            format!("{} answered {}{said}", self.url, self.status),
            remedy,
        )
    }

    /// Returns the error of a token endpoint, which has its own format.
    fn oauth_failure(&self) -> Option<Error> {
        let body: Value = serde_json::from_slice(&self.body).ok()?;
        let text = |key| body.get(key).and_then(Value::as_str);
        let reason = text("error_description")
            .map(|text| format!(": {text:.300}"))
            .unwrap_or_default();
        Some(Error::catalog(
            format!(
                "{} gives no token: {:.100}{reason}",
                self.url,
                text("error")?
            ),
            "check `[iceberg.oauth]`; Polaris needs `scope = \"PRINCIPAL_ROLE:ALL\"`",
        ))
    }

    fn parsed<T: DeserializeOwned>(&self) -> Result<T> {
        let parsed = serde_json::from_slice(&self.body)
            .ok()
            .filter(|_| self.status.is_success());
        parsed.ok_or_else(|| self.failure())
    }
}

impl RestCatalog {
    /// Creates a client, which connects on the first request.
    #[must_use]
    pub fn new(client: Client, settings: RestSettings) -> Self {
        Self {
            client,
            settings,
            namespaces: OnceCell::new(),
            fetched: Mutex::default(),
            given_up: OnceLock::new(),
        }
    }

    async fn send(&self, url: &str, request: RequestBuilder) -> Result<Response> {
        if let Some(problem) = self.given_up.get() {
            return Err(Error::catalog(problem, CHECK_ADDRESS));
        }
        let failed = |error: reqwest::Error| {
            let cause = match error.is_timeout() {
                true => format!("no answer within {:?}", self.settings.timeout),
                false => in_full(&error.without_url()),
            };
            Error::catalog(format!("cannot reach {url}: {cause}"), CHECK_ADDRESS)
        };
        let mut request = request
            .timeout(self.settings.timeout)
            .build()
            .map_err(failed)?;
        if let Credentials::Signed(signer) = &self.settings.credentials {
            signer.sign(&mut request).await.map_err(|error| {
                Error::catalog(
                    format!("cannot sign a request to {url}: {error}"),
                    "check the keys; see `logferry docs object-storage`",
                )
            })?;
        }
        let mut response = self.client.execute(request).await.map_err(failed)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(failed)? {
            if body.len() + chunk.len() > MAX_BYTES {
                return Err(Error::catalog(
                    format!("the answer of {url} exceeds 256 MiB"),
                    "expire the table's snapshots",
                ));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(Response {
            url: url.to_owned(),
            status: response.status(),
            body,
        })
    }

    async fn token(&self) -> Result<Option<String>> {
        #[derive(Deserialize)]
        struct Issued {
            access_token: String,
        }
        let fetched = self.fetched.lock().clone();
        let (url, id, secret, scope) = match fetched.as_ref().unwrap_or(&self.settings.credentials)
        {
            Credentials::None | Credentials::Signed(_) => return Ok(None),
            Credentials::Token(token) => return Ok(Some(token.clone())),
            Credentials::Client {
                token_url,
                id,
                secret,
                scope,
            } => (token_url, escaped(id), escaped(secret), escaped(scope)),
        };
        let form = format!(
            "grant_type=client_credentials&client_id={id}&client_secret={secret}&scope={scope}"
        );
        let request = self
            .client
            .post(url)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let response = self.send(url, request.body(form)).await?;
        let Issued { access_token } = response
            .parsed()
            .map_err(|other| response.oauth_failure().unwrap_or(other))?;
        *self.fetched.lock() = Some(Credentials::Token(access_token.clone()));
        Ok(Some(access_token))
    }

    /// Sends a GET, or a POST if there is a body. An OAuth client whose token has expired sends it once more.
    async fn authorized(&self, url: &str, body: Option<&Value>) -> Result<Response> {
        let mut may_renew = true;
        loop {
            let mut request = match body {
                Some(body) => self
                    .client
                    .post(url)
                    .header(CONTENT_TYPE, "application/json")
                    .body(body.to_string()),
                None => self.client.get(url),
            };
            if self.settings.wants_keys {
                request = request.header("x-iceberg-access-delegation", "vended-credentials");
            }
            let token = self.token().await?;
            if let Some(token) = &token {
                request = request.bearer_auth(token);
            }
            let mut response = self
                .send(url, request.header(ACCEPT, "application/json"))
                .await?;
            if let Some(token) = token.filter(|_| matches!(response.status.as_u16(), 401 | 403)) {
                response.body = String::from_utf8_lossy(&response.body)
                    .replace(&token, "…")
                    .into();
            }
            let has_expired = matches!(response.status.as_u16(), 401 | 419)
                && self.fetched.lock().take().is_some();
            if !(has_expired && std::mem::take(&mut may_renew)) {
                return Ok(response);
            }
        }
    }

    async fn get(&self, url: &str) -> Result<Response> {
        let (mut pauses, started) = (PAUSES.into_iter(), tokio::time::Instant::now());
        loop {
            let error = match self.authorized(url, None).await {
                Ok(response) if response.may_pass() => response.failure(),
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            match pauses.next().filter(|_| self.given_up.get().is_none()) {
                Some(pause) if started.elapsed() < self.settings.timeout => {
                    tokio::time::sleep(pause).await;
                }
                Some(_) => {
                    self.given_up.get_or_init(|| error.to_string());
                    return Err(error);
                }
                None => return Err(error),
            }
        }
    }

    async fn namespaces(&self) -> Result<&Namespaces> {
        #[derive(Deserialize)]
        struct Config {
            defaults: Option<BTreeMap<String, Value>>,
            overrides: Option<BTreeMap<String, Value>>,
        }
        let fetch = async || {
            let base = self.settings.url.trim_end_matches('/');
            let query = self
                .settings
                .warehouse
                .as_deref()
                .map(|name| format!("?warehouse={}", escaped(name)));
            let config: Config = self
                .get(&format!("{base}/v1/config{}", query.unwrap_or_default()))
                .await?
                .parsed()?;
            let setting = |key| {
                config
                    .overrides
                    .iter()
                    .chain(&config.defaults)
                    .find_map(|settings| settings.get(key))
                    .and_then(Value::as_str)
            };
            let prefix = setting("prefix").map(|prefix| format!("{prefix}/"));
            Ok::<_, Error>(Namespaces {
                url: format!("{base}/v1/{}namespaces", prefix.unwrap_or_default()),
                separator: setting("namespace-separator").unwrap_or("%1F").to_owned(),
            })
        };
        self.namespaces.get_or_try_init(fetch).await
    }

    /// Sends a change. `proof` is a key that the JSON of a success has, which a proxy's page has not.
    async fn post(&self, url: &str, body: &Value, proof: &str) -> Result<CommitOutcome> {
        let response = match self.authorized(url, Some(body)).await {
            Ok(response) => response,
            Err(error) => return Ok(CommitOutcome::Unknown(error)),
        };
        let is_proved = || {
            response
                .parsed::<BTreeMap<String, Box<RawValue>>>()
                .is_ok_and(|keys| keys.contains_key(proof))
        };
        match response.status {
            status if status.is_success() && is_proved() => Ok(CommitOutcome::Committed),
            status if status == StatusCode::CONFLICT || response.is_missing() => {
                Ok(CommitOutcome::Conflict)
            }
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => Err(response.failure()),
            // Some catalogs answer 400 to a stale sequence number, which another attempt mends.
            _ => Ok(CommitOutcome::Unknown(response.failure())),
        }
    }
}

/// A table in a REST catalog.
#[derive(Debug)]
pub struct RestEntry {
    catalog: Arc<RestCatalog>,
    namespace: Vec<String>,
    table: String,
    /// The store that gets the keys which the catalog vends.
    bucket: Option<S3Store>,
}

impl RestEntry {
    /// Takes a name of the form `namespace.table`, whose namespace may have several levels.
    #[must_use]
    pub fn new(catalog: Arc<RestCatalog>, name: &str, bucket: Option<&S3Store>) -> Self {
        let (namespace, table) = name.rsplit_once('.').unwrap_or(("default", name));
        let namespace = namespace.split('.').map(str::to_owned).collect();
        Self {
            bucket: bucket.filter(|_| catalog.settings.wants_keys).cloned(),
            catalog,
            namespace,
            table: table.to_owned(),
        }
    }

    async fn namespace_url(&self, levels: &[String]) -> Result<String> {
        let Namespaces { url, separator } = self.catalog.namespaces().await?;
        let levels: Vec<_> = levels.iter().map(|level| escaped(level)).collect();
        Ok(format!("{url}/{}", levels.join(separator)))
    }

    async fn table_url(&self) -> Result<String> {
        Ok(format!(
            "{}/tables/{}",
            self.namespace_url(&self.namespace).await?,
            escaped(&self.table)
        ))
    }
}

#[async_trait]
impl CatalogEntry for RestEntry {
    fn name(&self) -> String {
        format!("{}.{}", self.namespace.join("."), self.table)
    }

    async fn load(&self) -> Result<Option<Table>> {
        #[derive(Deserialize)]
        #[serde(rename_all = "kebab-case")]
        struct Loaded {
            metadata_location: Option<String>,
            metadata: Box<RawValue>,
        }
        let response = self.catalog.get(&self.table_url().await?).await?;
        if response.is_missing() {
            return Ok(None);
        }
        let Loaded {
            metadata_location,
            metadata,
        } = response.parsed()?;
        let metadata = TableMetadata::parse(metadata.get().as_bytes(), &response.url)?;
        if let Some(bucket) = self
            .bucket
            .as_ref()
            .filter(|_| s3::is_bucket_uri(&metadata.location))
        {
            let keys = VendedKeys::new(Arc::clone(&self.catalog), &response, &metadata.location)?;
            vended::warn_of_other_endpoint(
                &response,
                bucket
                    .settings(&s3::parse(&metadata.location)?)
                    .await?
                    .endpoint
                    .as_deref(),
            );
            bucket
                .grant(s3::parse(&metadata.location)?, Arc::new(keys))
                .await?;
        }
        Ok(Some(Table {
            metadata,
            metadata_uri: metadata_location.unwrap_or_default(),
        }))
    }

    async fn default_location(&self) -> Result<Option<String>> {
        let namespace: Value = self
            .catalog
            .get(&self.namespace_url(&self.namespace).await?)
            .await?
            .parsed()
            .unwrap_or_default();
        let location = namespace
            .pointer("/properties/location")
            .and_then(Value::as_str);
        Ok(location.map(|parent| format!("{}/{}", parent.trim_end_matches('/'), self.table)))
    }

    async fn create(&self, table: &NewTable) -> Result<CommitOutcome> {
        let url = self.namespace_url(&self.namespace).await?;
        // Some catalogs create a namespace only inside an existing one.
        let (mut levels, mut missing) = (&*self.namespace, Vec::new());
        while let [parent @ .., _] = levels
            && self
                .catalog
                .get(&self.namespace_url(levels).await?)
                .await?
                .is_missing()
        {
            missing.push(std::mem::replace(&mut levels, parent));
        }
        while let Some(levels) = missing.pop() {
            let namespaces = &self.catalog.namespaces().await?.url;
            let body = json!({"namespace": levels});
            if let unknown @ CommitOutcome::Unknown(_) =
                self.catalog.post(namespaces, &body, "namespace").await?
            {
                return Ok(unknown);
            }
        }
        let mut table = table.deleting_old_metadata();
        table
            .properties
            .insert("format-version".to_owned(), "2".to_owned());
        let mut body = json!(table);
        if let Some(body) = body.as_object_mut() {
            body.retain(|key, value| key != "location" || value != "");
            body.insert("stage-create".to_owned(), false.into());
            body.insert("name".to_owned(), self.table.as_str().into());
        }
        self.catalog
            .post(&format!("{url}/tables"), &body, "metadata")
            .await
    }

    async fn commit(&self, _: &Table, commit: &Commit) -> Result<CommitOutcome> {
        self.catalog
            .post(&self.table_url().await?, &json!(commit), "metadata")
            .await
    }
}
