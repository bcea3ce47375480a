# shellcheck shell=bash
# Installs missing Debian packages. A script sources this file, calls `need` for each, then `install_missing`.

missing=()

# need PACKAGE COMMAND...  notes PACKAGE as missing unless COMMAND succeeds.
need() {
  "${@:2}" >/dev/null 2>&1 || missing+=("$1")
}

install_missing() {
  [ ${#missing[@]} -gt 0 ] || return 0
  echo "installing ${missing[*]}"
  local apt=(env DEBIAN_FRONTEND=noninteractive apt-get -qq)
  [ "$(id -u)" = 0 ] || apt=(sudo "${apt[@]}")
  if ! { "${apt[@]}" update && "${apt[@]}" install -y --no-install-recommends "${missing[@]}" >/dev/null; }; then
    echo "error: cannot install ${missing[*]}; install these Debian packages as root, then try again" >&2
    return 1
  fi
}
