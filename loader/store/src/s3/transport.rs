//! The HTTP client below `object_store`. It turns each refusal into a [`Refusal`], whose body never reaches a message,
//! because it may repeat the request's session token.

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use base64::{Engine, engine::general_purpose::STANDARD};
use broker_credentials::{KeyFile, KeyUse};
use http_body_util::BodyExt;
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
    HttpResponseBody, HttpService,
};
use reqwest::{Certificate, Client, Method};

use super::errors::Refusal;

#[derive(Debug, Clone)]
pub(super) struct Transport {
    timeout: Duration,
    authorities: Option<Vec<Certificate>>,
    /// Without and with TLS. Only the second reads the system's certificates.
    clients: Arc<[OnceLock<Client>; 2]>,
}

fn failed(error: reqwest::Error) -> HttpError {
    let kind = if error.is_builder() {
        HttpErrorKind::InvalidRequest
    } else {
        HttpErrorKind::Unknown
    };
    HttpError::new(kind, error.without_url())
}

impl Transport {
    /// Blocks to read the file.
    pub(super) fn new(timeout: Duration, ca_file: Option<&Path>) -> Result<Self, String> {
        let read = |file: &Path| {
            let pem = KeyFile::open(file)
                .and_then(|file| file.pem(KeyUse::Authorities))
                .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
            Certificate::from_pem_bundle(&pem.unwrap_or_default())
                .ok()
                .filter(|all| !all.is_empty())
                .ok_or_else(|| format!("{} has no certificate", file.display()))
        };
        Ok(Self {
            timeout,
            authorities: ca_file.map(read).transpose()?,
            clients: Arc::default(),
        })
    }

    fn client(&self, has_tls: bool) -> reqwest::Result<&Client> {
        let [plain, secure] = &*self.clients;
        let (cell, authorities) = if has_tls {
            (secure, self.authorities.as_deref())
        } else {
            (plain, Some(&[][..]))
        };
        if let Some(client) = cell.get() {
            return Ok(client);
        }
        broker_credentials::install_crypto_provider();
        let builder = Client::builder()
            .redirect(reqwest::redirect::Policy::none())
            .connect_timeout(self.timeout.min(Duration::from_secs(10)))
            .read_timeout(self.timeout)
            .pool_idle_timeout(Duration::from_secs(4));
        let client = match authorities {
            Some(own) => builder.tls_certs_only(own.iter().cloned()),
            None => builder,
        }
        .build()?;
        Ok(cell.get_or_init(|| client))
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        tracing::trace!(method = %head.method, path = head.uri.path(), "request");
        let client = self
            .client(head.uri.scheme_str() == Some("https"))
            .map_err(failed)?;
        let mut request = client
            .request(head.method.clone(), head.uri.to_string())
            .headers(head.headers);
        let body = body.collect().await?.to_bytes();
        if head.method == Method::PUT {
            // Object Lock demands a checksum, and every server knows this one.
            request = request.header("content-md5", STANDARD.encode(Md5::digest(&body)));
        }
        let response = request.body(body).send().await.map_err(failed)?;
        if !response.status().is_success() {
            return Err(HttpError::new(
                HttpErrorKind::Unknown,
                Refusal::read(response).await,
            ));
        }
        Ok(http::Response::from(response).map(|body| HttpResponseBody::new(body.map_err(failed))))
    }
}
