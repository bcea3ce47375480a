//! The proof of identity for a cluster, and the mistakes behind a refusal.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use broker_kerberos::{Identity, Login, Status};
use hdfs_native::HdfsError;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::conf::{Cluster, HadoopConf};
use super::errors::{Failure, first_line, simple_name};
use super::tokens;
use crate::{Error, Result};

const TOKEN_FILE: &str = "HADOOP_TOKEN_FILE_LOCATION";

/// The start of a connection without SASL: Hadoop's magic, version 9, no service class, no authentication.
const PLAIN_GREETING: &[u8] = b"hrpc\x09\0\0";
const GREETING_TIMEOUT: Duration = Duration::from_secs(2);

/// The words with which a NameNode that demands Kerberos refuses such a connection.
const NO_SIMPLE: &str = "SIMPLE authentication is not enabled";

/// `GSS_S_NO_CRED` of RFC 2744.
const GSS_NO_CREDENTIAL: u32 = 7 << 16;

const COPY_CONFIGURATION: &str = "point HADOOP_CONF_DIR at the cluster's client configuration, or set \
     hadoop.security.authentication to kerberos in core-site.xml";
const SET_PROTECTION: &str = "set dfs.data.transfer.protection in hdfs-site.xml to the datanodes' value \
     (authentication, integrity or privacy); if they use none, see hdfs dfsadmin -report and their logs";
const CHECK_SERVER: &str = "check this machine's and the namenode's clocks for skew, that the realms trust each \
     other, and that the namenode's keytab is current; its log has the reason";
const FETCH_TOKEN: &str = "fetch a new delegation token for this cluster, or unset HADOOP_TOKEN_FILE_LOCATION \
     to use a Kerberos ticket";

#[derive(Debug)]
enum AuthMethod {
    /// The cluster believes the user's name.
    Name,
    /// A delegation token for this service.
    Token(String),
    /// A ticket. `others` has the services of a token file that does not serve this cluster.
    Kerberos {
        login: Login,
        others: Option<Vec<String>>,
    },
}

/// The proof of identity, and the successes that rule a mistake out.
#[derive(Debug)]
pub(super) struct Authentication {
    proof: AuthMethod,
    admitted: AtomicBool,
    /// Set while the configuration may lack the protection that the `DataNodes` demand.
    may_lack_protection: AtomicBool,
}

impl Authentication {
    /// Prefers a token, because a container has one but not the keytab. It reads files and resolves names.
    pub(super) fn choose(conf: &HadoopConf, cluster: &Cluster, login: &Login) -> Result<Self> {
        let proof = match conf.uses_kerberos() {
            true => Self::secure_proof(cluster, login)?,
            false => AuthMethod::Name,
        };
        Ok(Self {
            proof,
            admitted: AtomicBool::new(false),
            may_lack_protection: AtomicBool::new(conf.uses_kerberos() && !conf.protects_data()),
        })
    }

    fn secure_proof(cluster: &Cluster, login: &Login) -> Result<AuthMethod> {
        let file = std::env::var_os(TOKEN_FILE).filter(|file| !file.is_empty());
        let read = |file: PathBuf| {
            tokens::services(&file).map_err(|reason| Error::Authentication {
                address: cluster.address.clone(),
                problem: format!("cannot read the token file {}: {reason}", file.display()),
                remedy: FETCH_TOKEN,
            })
        };
        let services = file.map(PathBuf::from).map(read).transpose()?;
        let found = services
            .as_deref()
            .and_then(|services| match &cluster.nameservice {
                Some(name) => services
                    .iter()
                    .find(|service| service.strip_prefix("ha-hdfs:") == Some(name)),
                None => tokens::service_of(services, &cluster.authority),
            });
        Ok(match found {
            Some(service) => AuthMethod::Token(service.clone()),
            None => AuthMethod::Kerberos {
                login: login.clone(),
                others: services,
            },
        })
    }

    /// The service of the token in use.
    pub(super) fn token(&self) -> Option<&str> {
        match &self.proof {
            AuthMethod::Token(service) => Some(service),
            AuthMethod::Name | AuthMethod::Kerberos { .. } => None,
        }
    }

    pub(super) const fn uses_kerberos(&self) -> bool {
        matches!(self.proof, AuthMethod::Kerberos { .. })
    }

    /// The identity for a new client. It reads the keytab.
    pub(super) fn identity(&self) -> Result<Identity, Failure> {
        match &self.proof {
            AuthMethod::Kerberos { login, .. } => login.identity().map_err(Failure::Kerberos),
            AuthMethod::Name | AuthMethod::Token(_) => Ok(Identity::default()),
        }
    }

    /// Records that a NameNode has answered a request.
    pub(super) fn note_admission(&self) {
        self.admitted.store(true, Ordering::Relaxed);
    }

    /// Records that a DataNode has taken or sent data.
    pub(super) fn note_transfer(&self) {
        self.may_lack_protection.store(false, Ordering::Relaxed);
    }

    /// Names the mistake behind the failure of a request to `namenode`, if there is one.
    pub(super) async fn explain(&self, failure: Failure, namenode: &str) -> Failure {
        let Failure::Hdfs(error) = &failure else {
            return failure;
        };
        let is_first = !self.admitted.load(Ordering::Relaxed);
        if matches!(error, HdfsError::NoSASLMechanism) && matches!(self.proof, AuthMethod::Name) {
            return lacks_kerberos();
        }
        if let Some(status) = kerberos_status(error) {
            return self.explain_ticket(status).await;
        }
        if let HdfsError::RPCError(class, text) | HdfsError::FatalRPCError(class, text) = error {
            let text = first_line(text);
            return match (simple_name(class), self.token()) {
                ("InvalidToken", _) | ("SaslException", Some(_)) => denied(
                    format!("the namenode rejects the delegation token: {text}"),
                    FETCH_TOKEN,
                ),
                ("SaslException" | "GSSException", None) if is_first => denied(
                    format!("the namenode rejects the Kerberos ticket: {text}"),
                    CHECK_SERVER,
                ),
                ("AccessControlException", _) if text.contains(NO_SIMPLE) => lacks_kerberos(),
                // A busy NameNode takes some tickets for replays.
                ("SaslException" | "GSSException", None) => Failure::NotAccepted(text.to_owned()),
                _ => failure,
            };
        }
        let is_dropped = matches!(error, HdfsError::IOError(error) if error.kind() != ErrorKind::ConnectionRefused);
        if is_first
            && is_dropped
            && matches!(self.proof, AuthMethod::Name)
            && demands_kerberos(namenode).await
        {
            return lacks_kerberos();
        }
        failure
    }

    async fn explain_ticket(&self, status: Status) -> Failure {
        let AuthMethod::Kerberos { login, others } = &self.proof else {
            // hdfs-native turns to Kerberos in the last minute of a token's life, and for a key server.
            let problem =
                "the delegation token has expired, or an encryption zone needs a Kerberos ticket";
            return denied(problem.to_owned(), FETCH_TOKEN);
        };
        let (login, unexplained) = (login.clone(), status.clone());
        let explained = tokio::task::spawn_blocking(move || login.explain(status)).await;
        match (explained.unwrap_or_else(|_| unexplained.into()), others) {
            (broker_kerberos::Error::NoTicket(_), Some(others)) => denied(
                format!(
                    "there is no Kerberos ticket, and {TOKEN_FILE} has HDFS tokens only for {others:?}"
                ),
                FETCH_TOKEN,
            ),
            (error, _) => Failure::Kerberos(error),
        }
    }

    /// Names the mistake behind a failed transfer. A DataNode that demands SASL just closes the connection.
    pub(super) fn explain_transfer(&self, failure: Failure) -> Failure {
        if self.may_lack_protection.load(Ordering::Relaxed) && suggests_sasl(&failure) {
            let problem =
                "the datanodes take no request, and dfs.data.transfer.protection is not set here";
            return denied(problem.to_owned(), SET_PROTECTION);
        }
        failure
    }
}

fn lacks_kerberos() -> Failure {
    let problem =
        "the namenode demands Kerberos, but hadoop.security.authentication is not kerberos here";
    denied(problem.to_owned(), COPY_CONFIGURATION)
}

const fn denied(problem: String, remedy: &'static str) -> Failure {
    Failure::Denied { problem, remedy }
}

/// Returns true if a transfer failed in the way that it does when the DataNode demands SASL.
fn suggests_sasl(failure: &Failure) -> bool {
    if let Failure::Hdfs(HdfsError::IOError(error)) = failure {
        return matches!(
            error.kind(),
            ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof | ErrorKind::BrokenPipe
        );
    }
    // A failed read tells no cause, but lists the DataNodes. One on a privileged port demands no SASL.
    let port = |text: &str| {
        text.split_once("xfer_port: ")?
            .1
            .split(',')
            .next()?
            .parse::<u16>()
            .ok()
    };
    matches!(failure, Failure::Hdfs(HdfsError::DataTransferError(text)) if port(text) >= Some(1024))
}

/// Returns the failure of the Kerberos library, if `error` is one.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "the library's other errors are not about Kerberos"
)]
fn kerberos_status(error: &HdfsError) -> Option<Status> {
    let (major, minor, message) = match error {
        HdfsError::GSSAPIError(major, minor, message) => (major.raw(), *minor, message.clone()),
        // hdfs-native drops the reason why it has no ticket, so the login has to find it again.
        HdfsError::NoSASLMechanism => (GSS_NO_CREDENTIAL, 0, error.to_string()),
        HdfsError::OperationFailed(text) if text.contains("libgssapi") => (0, 0, error.to_string()),
        HdfsError::SASLError(text) if text.contains("Kerberos principal") => (0, 0, text.clone()),
        _ => return None,
    };
    Some(Status {
        major,
        minor,
        message,
    })
}

/// Connects once more to read the NameNode's refusal, which is lost if the connection is reset first.
async fn demands_kerberos(namenode: &str) -> bool {
    let mut answer = Vec::new();
    let exchange = async {
        let mut stream = TcpStream::connect(namenode).await?;
        stream.write_all(PLAIN_GREETING).await?;
        stream.shutdown().await?;
        stream.take(4096).read_to_end(&mut answer).await
    };
    // Only the bytes that have arrived matter.
    drop(tokio::time::timeout(GREETING_TIMEOUT, exchange).await);
    String::from_utf8_lossy(&answer).contains(NO_SIMPLE)
}
