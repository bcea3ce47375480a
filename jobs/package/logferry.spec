# The files are final: rpmbuild must not strip or recompress them.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w%{gzip_level}.gzdio
# RHEL in FIPS mode requires SHA-256.
%global _binary_filedigest_algorithm 8
# The same files give the same package.
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: logferry
Version: @VERSION@
Release: @RELEASE@
Summary: Exactly-once batch loader from Kafka to HDFS
License: Apache-2.0
AutoReqProv: no
Requires: glibc >= @GLIBC@
Requires(post): /usr/bin/install, /usr/sbin/useradd, /usr/sbin/groupadd
Recommends: ca-certificates, krb5-libs

%description
logferry loads Kafka topics into Parquet files on HDFS or a local disk, and
publishes data and offsets by one atomic rename. It includes a broker that
speaks Kafka's protocol and a mirror between clusters.

%install
mkdir -p "%{buildroot}"
cp -a "%{staged}/." "%{buildroot}"

%post
set -e
@HOOKS@
create_user
create_settings
reload_units

%preun
@HOOKS@
# The argument counts the versions that remain, so it is 1 in an upgrade.
if [ "$1" = 0 ]; then
  stop_units
  disable_units
fi

%postun
@HOOKS@
reload_units

%files
%defattr(-,root,root,-)
/usr/bin/logferry*
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/logferry
/usr/share/zsh/site-functions/*
%doc /usr/share/doc/logferry
%doc /usr/share/man/man1/*
