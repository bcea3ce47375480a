//! Decrypts keys and the parts of stores with a password.

use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, InnerIvInit as _, KeyInit};
use pkcs12::kdf::{Pkcs12KeyType, derive_key_utf8};
use pkcs12::pbe_params::Pkcs12PbeParams;
use sha1::{Digest as _, Sha1};
use x509_cert::der::asn1::{AnyRef, ObjectIdentifier};
use x509_cert::der::{Decode as _, Reader as _, SliceReader, Tag, Tagged as _};
use zeroize::Zeroizing;

use crate::Result;

pub(crate) const WRONG_PASSWORD: &str = "its password is wrong";
pub(crate) const MALFORMED: &str =
    "it is damaged, or not in DER encoding; `keytool -importkeystore` writes a store anew";
const NO_PASSWORD: &str = "it needs a password; a file of properties gives it as ssl.truststore.password, ssl.keystore.password or ssl.key.password";
const MAX_ITERATIONS: i32 = 10_000_000;

/// Returns the parts of a sequence, a set or a tagged value, up to the first malformed one.
pub(crate) fn parts(value: AnyRef<'_>) -> Vec<AnyRef<'_>> {
    let Ok(mut reader) = SliceReader::new(value.value()) else {
        return Vec::new();
    };
    std::iter::from_fn(|| reader.decode().ok()).collect()
}

/// Returns the parts of an encoded sequence.
pub(crate) fn parts_in(der: &[u8]) -> Vec<AnyRef<'_>> {
    AnyRef::from_der(der).map(parts).unwrap_or_default()
}

/// Returns an object identifier in its dotted form.
pub(crate) fn identifier(value: AnyRef<'_>) -> String {
    value
        .decode_as::<ObjectIdentifier>()
        .map(|id| id.to_string())
        .unwrap_or_default()
}

pub(crate) fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

/// Returns a key of PKCS#8 in the clear.
pub(crate) fn private_key(der: &[u8], password: Option<&str>) -> Result<Zeroizing<Vec<u8>>> {
    match parts_in(der)[..] {
        [algorithm, data] if algorithm.tag() == Tag::Sequence => {
            decrypt(algorithm, data.value(), password)
        }
        _ => Ok(der.to_vec().into()),
    }
}

/// Decrypts DER. A missing password is tried as the empty one.
pub(crate) fn decrypt(
    algorithm: AnyRef<'_>,
    data: &[u8],
    password: Option<&str>,
) -> Result<Zeroizing<Vec<u8>>> {
    let algorithm = parts(algorithm);
    let (id, parameters) = algorithm.first().zip(algorithm.last()).ok_or(MALFORMED)?;
    let tried = password.unwrap_or_default();
    let unknown = |id| format!("its encryption {id} is not supported; encrypt it again with AES");
    let plain = match &*identifier(*id) {
        "1.2.840.113549.1.5.13" => pkcs5::pbes2::Parameters::try_from(*parameters)
            .map_err(|_| unknown("PBES2"))?
            .decrypt(tried, data)
            .ok(),
        "1.2.840.113549.1.12.1.3" => by_pkcs12::<des::TdesEde3>(24, *parameters, data, tried),
        "1.2.840.113549.1.12.1.6" => by_pkcs12::<rc2::Rc2>(5, *parameters, data, tried),
        "1.3.6.1.4.1.42.2.17.1.1" => by_jks(data, tried),
        other => return Err(unknown(other)),
    };
    // One wrong password in 256 gives a valid padding.
    let plain = plain
        .map(Zeroizing::new)
        .filter(|plain| AnyRef::from_der(plain).is_ok());
    Ok(plain.ok_or_else(|| password.map_or(NO_PASSWORD, |_| WRONG_PASSWORD))?)
}

/// The schemes of RFC 7292, appendix C, which Java 8 and OpenSSL 1 use.
fn by_pkcs12<C: BlockCipherDecrypt + KeyInit>(
    key_bytes: usize,
    parameters: AnyRef<'_>,
    data: &[u8],
    password: &str,
) -> Option<Vec<u8>> {
    let Pkcs12PbeParams { salt, iterations } = parameters.decode_as().ok()?;
    let derive = |purpose, bytes| {
        derive_key_utf8::<Sha1>(
            password,
            salt.as_bytes(),
            purpose,
            iterations.min(MAX_ITERATIONS),
            bytes,
        )
        .ok()
    };
    let cipher = C::new_from_slice(&derive(Pkcs12KeyType::EncryptionKey, key_bytes)?).ok()?;
    let mode = cbc::Decryptor::inner_iv_slice_init(cipher, &derive(Pkcs12KeyType::Iv, 8)?).ok()?;
    Some(
        mode.decrypt_padded::<Pkcs7>(&mut Zeroizing::new(data.to_vec()))
            .ok()?
            .to_vec(),
    )
}

/// A salt, the key masked by a chain of digests, and a digest of the key.
fn by_jks(data: &[u8], password: &str) -> Option<Vec<u8>> {
    let (salt, rest) = data.split_first_chunk::<20>()?;
    let (masked, check) = rest.split_last_chunk::<20>()?;
    let digest = |bytes: &[u8]| <[u8; 20]>::from(Sha1::digest([&utf16(password), bytes].concat()));
    let mask = std::iter::successors(Some(digest(salt)), |last| Some(digest(last))).flatten();
    let key = Vec::from_iter(masked.iter().zip(mask).map(|(byte, mask)| byte ^ mask));
    (digest(&key) == *check).then_some(key)
}
