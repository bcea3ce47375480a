//! Throw-away root file systems, in which tests install packages. They need root.

use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use crate::Missing;
use crate::cache;
use crate::process::tail;

/// Installs this machine's release, so that binaries built here run in it.
const DEBIAN: &str = r#"
. /etc/os-release
debootstrap --variant=minbase $more "$VERSION_CODENAME" "$1"
rm -f "$1"/var/cache/apt/archives/*.deb
"#;

/// Combines conda-forge's copy of Enterprise Linux 8's C library with a static shell.
const OLD_GLIBC: &str = r#"
micromamba create --quiet --yes --override-channels -c conda-forge -p "$1/conda" sysroot_linux-64=2.28
mkdir -p "$1"/{bin,dev,etc,proc,tmp,usr/local}
cp -a "$1"/conda/*/sysroot/lib64 "$1"
rm -r "$1/conda"
cp "$(command -v busybox)" "$1/bin"
chroot "$1" /bin/busybox --install -s /bin || { echo "install the package busybox-static" >&2; exit 1; }
mknod -m 666 "$1/dev/null" c 1 3
"#;

/// Runs `$2` in the root `$1`. It sees only its own loopback interface, and its processes end with it.
const ENTER: &str = r#"
timeout --signal=KILL 300 unshare --net --pid --kill-child --mount-proc="$1/proc" sh -ec '
  busybox ip link set lo up
  exec chroot "$0" env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin sh -exc "$1"' "$1" "$2"
"#;

/// A root file system that is deleted when it is dropped.
#[derive(Debug)]
pub struct Root(TempDir);

impl Root {
    /// Creates a minimal Debian with `systemctl`, `man` and `rpm`. The first call takes a minute.
    ///
    /// # Errors
    /// Fails if `debootstrap` does.
    pub fn debian() -> Result<Self> {
        let recipe = format!("more=--include=systemd,man-db,rpm{DEBIAN}");
        Self::from_recipe("root-debian", &recipe)
    }

    /// Like [`Self::debian`], with only the files of the essential packages, which is much quicker.
    ///
    /// # Errors
    /// Fails if `debootstrap` does.
    pub fn bare_debian() -> Result<Self> {
        Self::from_recipe("root-bare-debian", &format!("more=--foreign{DEBIAN}"))
    }

    /// Creates a system that has only glibc 2.28 and `busybox`.
    ///
    /// # Errors
    /// Fails if `micromamba` is missing or cannot fetch the library.
    pub fn with_glibc_2_28() -> Result<Self> {
        Self::from_recipe("root-glibc-2.28", OLD_GLIBC)
    }

    fn from_recipe(name: &str, recipe: &str) -> Result<Self> {
        let key = std::fs::read_to_string("/etc/os-release")? + recipe;
        let image = cache::once(name, &key, |folder| {
            let missing = || Missing(format!("the system {name}, which cannot be fetched"));
            bash(recipe, &[folder]).map(drop).with_context(missing)
        })?;
        // The temporary directory may be mounted with `nodev`.
        let root = Self(TempDir::with_prefix_in(".root-", cache::root()?)?);
        root.add(&image, ".")?;
        Ok(root)
    }

    /// Copies the files of `folder` into the directory `to`.
    ///
    /// # Errors
    /// Fails if a file cannot be copied.
    pub fn add(&self, folder: &Path, to: &str) -> Result<()> {
        let to = self.0.path().join(to.trim_start_matches('/'));
        bash(
            r#"mkdir -p "$2"; cp -aT "$1" "$2"; chmod 755 "$2""#,
            &[folder, &to],
        )
        .map(drop)
    }

    /// Runs a shell script inside, and returns its standard output.
    ///
    /// # Errors
    /// Fails at the first command that fails, with the end of the script's output.
    pub fn run(&self, script: &str) -> Result<String> {
        bash(ENTER, &[self.0.path(), Path::new(script)])
    }
}

fn bash(script: &str, arguments: &[&Path]) -> Result<String> {
    let output = Command::new("bash")
        .args(["-ec", script, "bash"])
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .context("cannot run bash")?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success(),
        "the script failed ({}):\n{}\n{}",
        output.status,
        tail(&stdout, 15),
        tail(&String::from_utf8_lossy(&output.stderr), 25)
    );
    Ok(stdout.into_owned())
}
