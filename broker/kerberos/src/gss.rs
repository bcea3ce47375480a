//! Safe wrappers of the GSSAPI calls (RFC 2744). All unsafe code of this crate is here.

#![expect(unsafe_code, reason = "calls into the system's Kerberos library")]

use std::ffi::{CStr, c_char, c_int, c_void};
use std::ptr::{null, null_mut};
use std::sync::LazyLock;
use std::time::Duration;

use crate::{Error, Status};

const LIBRARY: &str = "libgssapi_krb5.so.2";

/// The object identifiers 1.2.840.113554.1.2.2, its child 1, and 1.2.840.113554.1.2.1.4.
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
const PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
const SERVICE_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04";

const INITIATE: c_int = 1;
const ACCEPT: c_int = 2;
const CONTINUE_NEEDED: u32 = 1;
/// Mutual authentication, replay and order checks, privacy and integrity. No delegation.
const FLAGS: u32 = 2 | 4 | 8 | 16 | 32;

type Handle = *mut c_void;

#[repr(C)]
struct Buffer(usize, *const u8);
#[repr(C)]
struct Oid(u32, *const u8);
#[repr(C)]
struct OidSet(usize, *const Oid);
#[repr(C)]
struct KeyValue(*const c_char, *const c_char);
#[repr(C)]
struct KeyValueSet(u32, *const KeyValue);

/// Declares the library's functions. Each takes the minor status first and returns the major status.
macro_rules! functions {
    ($($name:ident($($argument:ty),*);)*) => {
        pub(crate) struct Library {
            $($name: unsafe extern "C" fn(&mut u32, $($argument),*) -> u32,)*
            _loaded: libloading::Library,
        }

        fn load() -> Result<Library, libloading::Error> {
            // SAFETY: the library's initialisers have no preconditions, the types are those of its headers, and
            // it stays loaded as long as the pointers exist.
            unsafe {
                let loaded = libloading::Library::new(LIBRARY)?;
                Ok(Library { $($name: *loaded.get(stringify!($name))?,)* _loaded: loaded })
            }
        }
    };
}

functions! {
    gss_import_name(&Buffer, &Oid, &mut Handle);
    gss_display_name(Handle, &mut Buffer, Handle);
    gss_release_name(&mut Handle);
    gss_acquire_cred_from(Handle, u32, &OidSet, c_int, Option<&KeyValueSet>, &mut Handle, Handle, &mut u32);
    gss_inquire_cred(Handle, &mut Handle, &mut u32, Handle, Handle);
    gss_release_cred(&mut Handle);
    gss_init_sec_context(
        Handle, &mut Handle, Handle, &Oid, u32, u32, Handle, &Buffer, Handle, &mut Buffer, Handle, Handle
    );
    gss_accept_sec_context(&mut Handle, Handle, &Buffer, Handle, &mut Handle, Handle, &mut Buffer, Handle, Handle, Handle);
    gss_delete_sec_context(&mut Handle, Handle);
    gss_wrap(Handle, c_int, u32, &Buffer, &mut c_int, &mut Buffer);
    gss_unwrap(Handle, &Buffer, &mut Buffer, &mut c_int, Handle);
    gss_display_status(u32, c_int, *const Oid, &mut u32, &mut Buffer);
    gss_release_buffer(&mut Buffer);
}

impl Buffer {
    const EMPTY: Self = Self(0, null());

    const fn of(bytes: &[u8]) -> Self {
        Self(bytes.len(), bytes.as_ptr())
    }
}

fn oid(bytes: &'static [u8]) -> Oid {
    Oid(u32::try_from(bytes.len()).unwrap_or(0), bytes.as_ptr())
}

/// Returns the library, which is loaded once.
pub(crate) fn library() -> Result<&'static Library, Error> {
    static LOADED: LazyLock<Result<Library, String>> = LazyLock::new(|| {
        load().map_err(|error| {
            std::error::Error::source(&error).map_or_else(|| error.to_string(), ToString::to_string)
        })
    });
    LOADED.as_ref().map_err(|reason| Error::LibraryMissing {
        reason: reason.clone(),
    })
}

impl Library {
    /// Makes one call and returns its supplementary status bits.
    fn checked(&self, call: impl FnOnce(&mut u32) -> u32) -> Result<u32, Status> {
        let mut minor = 0;
        let major = call(&mut minor);
        if major >> 16 == 0 {
            return Ok(major);
        }
        let (code, kind) = if minor == 0 { (major, 1) } else { (minor, 2) };
        let mut text = Buffer::EMPTY;
        // SAFETY: the mechanism may be null, and the library fills `text`.
        unsafe { (self.gss_display_status)(&mut 0, code, kind, null(), &mut 0, &mut text) };
        let message = String::from_utf8_lossy(&self.take(text)).into_owned();
        Err(Status {
            major,
            minor,
            message,
        })
    }

    /// Copies and releases a buffer that the library has filled or left empty.
    fn take(&self, mut buffer: Buffer) -> Vec<u8> {
        if buffer.1.is_null() {
            return Vec::new();
        }
        // SAFETY: the library allocated that many bytes, and they are released once, after the copy.
        unsafe {
            let bytes = std::slice::from_raw_parts(buffer.1, buffer.0).to_vec();
            (self.gss_release_buffer)(&mut 0, &mut buffer);
            bytes
        }
    }

    fn name(&'static self, text: &str, kind: &'static [u8]) -> Result<Name, Status> {
        let (mut name, text) = (Name(self, null_mut()), Buffer::of(text.as_bytes()));
        // SAFETY: the inputs outlive the call, which copies them.
        self.checked(|minor| unsafe {
            (self.gss_import_name)(minor, &text, &oid(kind), &mut name.1)
        })?;
        Ok(name)
    }

    /// Finds or obtains a ticket-granting ticket. `store` overrides `ccache` and `client_keytab`.
    pub(crate) fn credential(
        &'static self,
        principal: Option<&str>,
        store: &[(&CStr, &CStr)],
    ) -> Result<Credential, Status> {
        self.acquire(INITIATE, principal, store)
    }

    /// Prepares a server's side of an exchange.
    pub(crate) fn acceptor(
        &'static self,
        principal: &str,
        keytab: &CStr,
    ) -> Result<Context, Status> {
        Ok(Context {
            credential: self.acquire(ACCEPT, Some(principal), &[(c"keytab", keytab)])?,
            target: Name(self, null_mut()),
            handle: null_mut(),
        })
    }

    fn acquire(
        &'static self,
        usage: c_int,
        principal: Option<&str>,
        store: &[(&CStr, &CStr)],
    ) -> Result<Credential, Status> {
        let name = match principal {
            Some(principal) => self.name(principal, PRINCIPAL_NAME)?,
            None => Name(self, null_mut()),
        };
        let pair = |(key, value): &(&CStr, &CStr)| KeyValue(key.as_ptr(), value.as_ptr());
        let pairs: Vec<KeyValue> = store.iter().map(pair).collect();
        let pairs = KeyValueSet(u32::try_from(pairs.len()).unwrap_or(0), pairs.as_ptr());
        let pairs = (!store.is_empty()).then_some(&pairs);
        let kerberos = oid(KERBEROS);
        let mechanisms = OidSet(1, &raw const kerberos);
        let mut credential = Credential(self, null_mut());
        let (acquire, out) = (self.gss_acquire_cred_from, &mut credential.1);
        // SAFETY: the inputs outlive the call; a null name selects the default, and the null output is optional.
        self.checked(|minor| unsafe {
            acquire(
                minor,
                name.1,
                0,
                &mechanisms,
                usage,
                pairs,
                out,
                null_mut(),
                &mut 0,
            )
        })?;
        Ok(credential)
    }
}

struct Name(&'static Library, Handle);

impl Name {
    fn text(&self) -> Result<String, Status> {
        let mut text = Buffer::EMPTY;
        // SAFETY: the library rejects a null name, and the null output is optional.
        self.0.checked(|minor| unsafe {
            (self.0.gss_display_name)(minor, self.1, &mut text, null_mut())
        })?;
        Ok(String::from_utf8_lossy(&self.0.take(text)).into_owned())
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: the handle is null or owned by this value.
        unsafe { (self.0.gss_release_name)(&mut 0, &mut self.1) };
    }
}

/// A ticket-granting ticket, or a server's keys.
pub(crate) struct Credential(&'static Library, Handle);

impl Credential {
    /// Returns the principal and the time that is left.
    pub(crate) fn describe(&self) -> Result<(String, Duration), Status> {
        let library = self.0;
        let (mut name, mut seconds) = (Name(library, null_mut()), 0);
        // SAFETY: the handle is live, and the null outputs are optional.
        library.checked(|minor| unsafe {
            (library.gss_inquire_cred)(
                minor,
                self.1,
                &mut name.1,
                &mut seconds,
                null_mut(),
                null_mut(),
            )
        })?;
        Ok((name.text()?, Duration::from_secs(seconds.into())))
    }

    /// Prepares an exchange with `service@host`.
    pub(crate) fn context(self, service: &str) -> Result<Context, Status> {
        Ok(Context {
            target: self.0.name(service, SERVICE_NAME)?,
            credential: self,
            handle: null_mut(),
        })
    }
}

impl Drop for Credential {
    fn drop(&mut self) {
        // SAFETY: the handle is null or owned by this value.
        unsafe { (self.0.gss_release_cred)(&mut 0, &mut self.1) };
    }
}

/// One side of an exchange. A server has no `target`.
pub(crate) struct Context {
    credential: Credential,
    target: Name,
    handle: Handle,
}

// SAFETY: the library binds no handle to a thread, and `&mut self` excludes concurrent calls.
unsafe impl Send for Context {}

impl Context {
    /// Takes the server's token. Returns the next token, and true once the context is established.
    pub(crate) fn step(&mut self, token: &[u8]) -> Result<(Vec<u8>, bool), Status> {
        let Credential(library, credential) = self.credential;
        let (token, mut out, none) = (Buffer::of(token), Buffer::EMPTY, null_mut());
        let (init, target, mechanism) =
            (library.gss_init_sec_context, self.target.1, oid(KERBEROS));
        let handle = &mut self.handle;
        // SAFETY: the handles are live or, for a new context, null. The other null arguments are optional.
        let status = library.checked(|minor| unsafe {
            init(
                minor, credential, handle, target, &mechanism, FLAGS, 0, none, &token, none,
                &mut out, none, none,
            )
        });
        let out = library.take(out);
        Ok((out, status? & CONTINUE_NEEDED == 0))
    }

    /// Takes the client's token. Returns the next token, and the client's principal once the context is established.
    pub(crate) fn accept(&mut self, token: &[u8]) -> Result<(Vec<u8>, Option<String>), Status> {
        let Credential(library, credential) = self.credential;
        let (token, mut out, none) = (Buffer::of(token), Buffer::EMPTY, null_mut());
        let (accept, mut client) = (library.gss_accept_sec_context, Name(library, none));
        // SAFETY: the handles are live or, for a new context, null. The other null arguments are optional.
        let status = library.checked(|minor| unsafe {
            accept(
                minor,
                &mut self.handle,
                credential,
                &token,
                none,
                &mut client.1,
                none,
                &mut out,
                none,
                none,
                none,
            )
        });
        let out = library.take(out);
        Ok((out, (status? == 0).then(|| client.text()).transpose()?))
    }

    /// Signs a message, and encrypts it if `private`.
    pub(crate) fn wrap(&mut self, message: &[u8], private: bool) -> Result<Vec<u8>, Status> {
        let (library, message, mut out) = (self.credential.0, Buffer::of(message), Buffer::EMPTY);
        // SAFETY: the input outlives the call, and the library rejects a null context.
        library.checked(|minor| unsafe {
            (library.gss_wrap)(
                minor,
                self.handle,
                private.into(),
                0,
                &message,
                &mut 0,
                &mut out,
            )
        })?;
        Ok(library.take(out))
    }

    /// Checks a message, and that it is the next one. Returns its content, and true if it was encrypted.
    pub(crate) fn unwrap(&mut self, token: &[u8]) -> Result<(Vec<u8>, bool), Status> {
        let (library, token, mut out) = (self.credential.0, Buffer::of(token), Buffer::EMPTY);
        let mut private = 0;
        // SAFETY: the input outlives the call, the library rejects a null context, and the last output is optional.
        let major = library.checked(|minor| unsafe {
            (library.gss_unwrap)(
                minor,
                self.handle,
                &token,
                &mut out,
                &mut private,
                null_mut(),
            )
        })?;
        let content = library.take(out);
        if major != 0 {
            let message = "a message is repeated or out of order".to_owned();
            return Err(Status {
                major,
                minor: 0,
                message,
            });
        }
        Ok((content, private != 0))
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        let library = self.credential.0;
        // SAFETY: the handle is null or owned by this value, and the null output is optional.
        unsafe { (library.gss_delete_sec_context)(&mut 0, &mut self.handle, null_mut()) };
    }
}
