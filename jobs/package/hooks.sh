# shellcheck shell=sh
# The installation steps that the .deb and the .rpm share. None of them starts a service or deletes data.

create_user() {
  getent group logferry >/dev/null || groupadd --system logferry
  getent passwd logferry >/dev/null ||
    useradd --system --gid logferry --home-dir /var/lib/logferry --no-create-home --shell /usr/sbin/nologin logferry
}

# The package does not own these copies, so they stay with the data when it is removed. Otherwise a reinstalled broker
# would apply the default retention to records that were meant to be kept.
create_settings() {
  [ -d /etc/logferry ] || install -d /etc/logferry
  for file in broker.toml environment; do
    [ -e /etc/logferry/$file ] || [ -L /etc/logferry/$file ] ||
      install -m 640 -g logferry /usr/share/logferry/$file /etc/logferry/
  done
}

reload_units() {
  [ ! -d /run/systemd/system ] || systemctl daemon-reload || true
}

# Timers stop first, so that none of them starts another load.
stop_units() {
  [ -d /run/systemd/system ] || return 0
  systemctl stop 'logferry-load@*.timer' 'logferry-maintain@*.timer' || true
  systemctl stop 'logferry-load@*.service' 'logferry-maintain@*.service' 'logferry-mirror@*.service' \
    'logferry-continuous@*.service' logferry-broker.service || true
  systemctl reset-failed 'logferry-load@*' 'logferry-maintain@*' 'logferry-mirror@*' 'logferry-continuous@*' \
    'logferry-broker.*' || true
}

# Disabling a template disables all of its instances.
disable_units() {
  command -v systemctl >/dev/null || return 0
  systemctl --quiet --no-reload disable logferry-broker.service logferry-mirror@.service logferry-load@.timer \
    logferry-maintain@.timer logferry-continuous@.service || true
}
