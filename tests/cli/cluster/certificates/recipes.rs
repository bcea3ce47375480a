//! Ways in which people make certificates. Each recipe leaves `own.pem`, `own.key` and the peer's `trust.pem`.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The steps that the recipes share. RSA keys are slow to make, so each is made once, in the parent folder.
const STEPS: &str = r#"
set -e
SAN=subjectAltName=DNS:localhost
key() { openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:${2:-P-256} -out $1.key; }
rsa() { [ -f ../$1.rsa ] || openssl genrsa -out ../$1.rsa 2048; cp ../$1.rsa $1.key; }
self() { name=$1 subject=$2; shift 2; [ -f $name.key ] || key $name; openssl req -x509 -key $name.key -subj "$subject" -out $name.pem "$@"; }
ca() { self ca /CN=ca "$@"; cp ca.pem trust.pem; }
sign() {
  name=$1 subject=$2 issuer=$3 extensions=$4; shift 4; [ -f $name.key ] || key $name
  [ -z "$extensions" ] || { printf "$extensions\n" > extensions; set -- -extfile extensions "$@"; }
  openssl req -new -key $name.key -subj "$subject" | openssl x509 -req -CA $issuer.pem -CAkey $issuer.key -out $name.pem "$@"
}
tool() { keytool -J-XX:TieredStopAtLevel=1 -keystore store.p12 -storepass secret "$@"; }
pair() { name=$1 subject=$2; shift 2; tool -genkeypair -keyalg RSA -alias $name -dname "$subject" "$@"; tool -exportcert -rfc -alias $name > $name.pem; }
own_key() { openssl pkcs12 -in store.p12 -passin pass:secret -nocerts -nodes | sed -n '/friendlyName: own/,/END/p' | openssl pkey -out own.key; }
"#;

pub(super) struct Recipe {
    pub(super) name: &'static str,
    pub(super) script: &'static str,
    /// The cause for which a client refuses a server with this certificate.
    pub(super) as_server: Option<&'static str>,
    /// The cause for which a broker refuses a client with it.
    pub(super) as_client: Option<&'static str>,
    /// The reason for refusing a certificate that Java accepts.
    pub(super) difference: Option<&'static str>,
}

impl Recipe {
    const fn accepted(name: &'static str, script: &'static str) -> Self {
        Self {
            name,
            script,
            as_server: None,
            as_client: None,
            difference: None,
        }
    }

    const fn refused(name: &'static str, script: &'static str, cause: &'static str) -> Self {
        Self {
            as_server: Some(cause),
            as_client: Some(cause),
            ..Self::accepted(name, script)
        }
    }

    const fn only_for_clients(self) -> Self {
        Self {
            as_client: None,
            ..self
        }
    }

    const fn only_for_servers(self) -> Self {
        Self {
            as_server: None,
            ..self
        }
    }

    const fn unlike_java(self, reason: &'static str) -> Self {
        Self {
            difference: Some(reason),
            ..self
        }
    }

    pub(super) fn needs_java(&self) -> bool {
        self.name.starts_with("keytool")
    }

    /// Runs the recipe in a new folder below `parent`, and returns that folder.
    pub(super) fn make(&self, parent: &Path) -> PathBuf {
        let folder = parent.join(self.name);
        std::fs::create_dir(&folder).unwrap();
        let mut shell = Command::new("bash");
        shell
            .args(["-c", &format!("{STEPS}{}", self.script)])
            .current_dir(&folder);
        let output = shell.output().unwrap();
        assert!(output.status.success(), "{}: {output:?}", self.name);
        folder
    }
}

pub(super) const RECIPES: &[Recipe] = &[
    Recipe::accepted("usual", "ca; sign own /CN=own ca $SAN"),
    Recipe::accepted("self-signed", "rsa own; self own /CN=localhost; cp own.pem trust.pem"),
    Recipe::accepted("self-signed-with-names", "self own /CN=own -addext $SAN; cp own.pem trust.pem"),
    Recipe::accepted("self-signed-again", "self own /CN=localhost; cp own.pem trust.pem; self own /CN=localhost -days 90"),
    Recipe::accepted(
        "self-signed-version-1",
        "key own; openssl req -new -key own.key -subj /CN=localhost | openssl x509 -req -signkey own.key -out own.pem; cp own.pem trust.pem",
    ),
    Recipe::accepted("version-1", "rsa ca; rsa own; ca; sign own /C=US/O=Example/CN=localhost/emailAddress=a@example.com ca ''"),
    Recipe::accepted("version-1-with-its-root", "ca; sign own /CN=localhost ca ''; cat ca.pem >> own.pem"),
    Recipe::accepted(
        "authority-of-version-1",
        "key ca; openssl req -new -key ca.key -subj /CN=ca | openssl x509 -req -signkey ca.key -out ca.pem; cp ca.pem trust.pem
         sign own /CN=own ca $SAN",
    ),
    Recipe::accepted("leaf-that-is-an-authority", "ca; self own /CN=own -CA ca.pem -CAkey ca.key -addext $SAN"),
    Recipe::accepted("address-and-common-name", "ca; sign own /CN=localhost ca subjectAltName=IP:127.0.0.1"),
    Recipe::accepted("pinned-leaf", "ca; sign own /CN=own ca $SAN; cp own.pem trust.pem"),
    Recipe::accepted(
        "intermediate",
        "ca; sign mid /CN=mid ca basicConstraints=CA:TRUE; sign own /CN=localhost mid ''; cat mid.pem >> own.pem",
    ),
    Recipe::accepted(
        "pinned-intermediate",
        "ca; sign mid /CN=mid ca basicConstraints=CA:TRUE; sign own /CN=own mid $SAN; cp mid.pem trust.pem",
    ),
    Recipe::accepted("any-purpose", r#"ca; sign own /CN=own ca "$SAN\nextendedKeyUsage=anyExtendedKeyUsage""#),
    Recipe::accepted("p-384", "key ca P-384; key own P-384; ca -sha384; sign own /CN=own ca $SAN -sha384"),
    Recipe::accepted("keytool", "pair own CN=localhost,OU=Unknown; own_key; cp own.pem trust.pem"),
    Recipe::accepted("keytool-with-names", "pair own CN=own -ext san=dns:localhost; own_key; cp own.pem trust.pem"),
    Recipe::accepted(
        "keytool-signed-by-openssl",
        "ca; pair own CN=localhost; own_key; tool -certreq -alias own | openssl x509 -req -CA ca.pem -CAkey ca.key -out own.pem",
    ),
    Recipe::accepted(
        "keytool-authority",
        "pair ca CN=ca -ext bc:c; cp ca.pem trust.pem; pair own CN=localhost; own_key
         tool -certreq -alias own | tool -gencert -alias ca -rfc -outfile own.pem",
    ),
    Recipe::refused(
        "keytool-authority-without-constraints",
        "pair ca CN=ca; cp ca.pem trust.pem; pair own CN=localhost; own_key
         tool -certreq -alias own | tool -gencert -alias ca -rfc -outfile own.pem",
        "which is no authority",
    ),
    Recipe::refused("expired", "ca; sign own /CN=localhost ca '' -days 0; sleep 1", "expired at"),
    Recipe::refused("other-host", "ca; sign own /CN=other ca ''", r#"is not valid for localhost; its host names are ["other"]"#)
        .only_for_clients(),
    Recipe::refused("other-alternative-name", "ca; sign own /CN=localhost ca subjectAltName=DNS:other", "is not valid for localhost")
        .only_for_clients(),
    Recipe::refused("only-server-auth", r#"ca; sign own /CN=own ca "$SAN\nextendedKeyUsage=serverAuth""#, "for another purpose")
        .only_for_servers(),
    Recipe::refused("unknown-issuer", "ca; self other /CN=other; sign own /CN=own other $SAN", r#""CN=own" is issued by "CN=other""#),
    Recipe::refused("missing-intermediate", "ca; sign mid /CN=mid ca basicConstraints=CA:TRUE; sign own /CN=own mid $SAN", "no chain leads"),
    Recipe::refused("copied-subject", "self trust /CN=localhost; self own /CN=localhost", "the trusted key has not signed"),
    Recipe::refused(
        "pinned-key-with-another-host",
        "ca; sign own /CN=own ca subjectAltName=DNS:other; cp own.pem trust.pem; self other /CN=other; sign own /CN=own other $SAN",
        "no chain leads",
    ),
    Recipe::refused(
        "only-an-authority",
        r#"ca; sign own /CN=own ca "$SAN\nbasicConstraints=CA:TRUE\nkeyUsage=keyCertSign""#,
        "lacks digitalSignature",
    ),
    Recipe::refused("copied-issuer", "ca; self other /CN=ca; sign own /CN=localhost other ''", "the trusted key has not signed"),
    Recipe::refused(
        "leaf-as-issuer",
        "ca; sign leaf /CN=leaf ca $SAN; sign own /CN=own leaf $SAN; cat leaf.pem >> own.pem",
        r#""CN=leaf", which is no authority"#,
    ),
    Recipe::refused(
        "version-1-as-issuer",
        "ca; sign leaf /CN=leaf ca ''; sign own /CN=own leaf $SAN; cat leaf.pem >> own.pem",
        "no chain leads",
    ),
    Recipe::refused(
        "pinned-leaf-as-issuer",
        "ca; sign leaf /CN=leaf ca $SAN; sign own /CN=own leaf $SAN; cp leaf.pem trust.pem",
        "which is no authority",
    ),
    Recipe::refused("pinned-and-expired", "ca; sign own /CN=localhost ca '' -days 0; sleep 1; cp own.pem trust.pem", "expired at")
        .unlike_java("Java does not look at the dates of a pinned certificate"),
    Recipe::refused("sha-1", "rsa ca; ca; sign own /CN=own ca $SAN -sha1", "such as SHA-1")
        .unlike_java("signatures with SHA-1 can be forged"),
    Recipe::refused("authority-with-p-521", "key ca P-521; ca -sha512; sign own /CN=own ca $SAN -sha512", "the curve P-521")
        .unlike_java("the cryptographic library lacks this curve"),
];
