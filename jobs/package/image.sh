# shellcheck shell=bash disable=SC2016,SC2154
# The container image of `build`, which sources this file and sets its variables. Keep the Containerfile equivalent.

# Writes a minimal Debian with logferry as a tar file. Hooks need its shell, and scanners its list of packages.
stage_image_root() {
  local suite
  # The file of --binary may need this machine's glibc.
  suite=$(. /etc/os-release && [ "$ID" = debian ] && echo "$VERSION_CODENAME") || suite=bookworm
  tar -cf "$work/prefix.tar" -C "$work/$name" --owner=0 --group=0 --numeric-owner .
  # mmdebstrap copies this machine's hostname and resolv.conf, which must not be shipped.
  mmdebstrap --variant=essential --include=ca-certificates,libgssapi-krb5-2,tzdata \
    --dpkgopt='path-exclude=/usr/share/locale/*' \
    --dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-include=/usr/share/doc/*/copyright' \
    --customize-hook="tar-in $work/prefix.tar /usr/local" \
    --customize-hook='echo logferry:x:10001:10001::/var/lib/logferry:/usr/sbin/nologin >>"$1/etc/passwd"' \
    --customize-hook='echo logferry:x:10001: >>"$1/etc/group"' \
    --customize-hook='install -d -o 10001 -g 10001 "$1/var/lib/logferry"' \
    --customize-hook='chroot "$1" /usr/local/bin/logferry --version' \
    --customize-hook='rm -f "$1/etc/hostname" "$1/etc/resolv.conf"' \
    "$suite" </dev/null 2>"$work/image.log" | mmtarfilter --path-exclude='/dev/?*' >"$1" ||
    fail "mmdebstrap cannot build the image; it needs Debian's archive, and root or user namespaces:
$(tail -n 15 "$work/image.log")"
}

# Writes the image in the format of `docker save`.
pack_image() {
  local image=$work/image config
  mkdir "$image"
  stage_image_root "$image/layer.tar"
  # The user is a number, so that Kubernetes can check `runAsNonRoot`.
  cat >"$image/config" <<EOF
{
  "architecture": "$deb_arch",
  "os": "linux",
  "created": "$(date -u -d "@$SOURCE_DATE_EPOCH" +%FT%TZ)",
  "config": {
    "User": "10001:10001",
    "Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
    "WorkingDir": "/var/lib/logferry",
    "Entrypoint": ["logferry"],
    "Cmd": ["--help"]
  },
  "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum <"$image/layer.tar" | cut -c-64)"]},
  "history": [{"created_by": "jobs/package/build --image"}]
}
EOF
  config=$(sha256sum <"$image/config" | cut -c-64).json
  mv "$image/config" "$image/$config"
  cat >"$image/manifest.json" <<EOF
[{"Config": "$config", "RepoTags": ["logferry:$version"], "Layers": ["layer.tar"]}]
EOF
  # The name must not match logferry-*.tar.gz, which is the manual's pattern for the tarball.
  tar -cf "$work/out/$name.image.tar" -C "$image" --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner \
    manifest.json "$config" layer.tar
}
