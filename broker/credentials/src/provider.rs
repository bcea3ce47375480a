//! The cryptography that all TLS connections use.

use tokio_rustls::rustls::crypto::{CryptoProvider, ring};

/// Returns the algorithms for a TLS client or server.
#[must_use]
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but optimising aws-lc instead would lengthen the build"
)]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

/// Makes [`crypto_provider`] the default of the process, for libraries that build their own TLS clients.
pub fn install_crypto_provider() {
    // The call fails only if the process has a default already.
    drop(crypto_provider().install_default());
}
