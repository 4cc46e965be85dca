set -eu

fail() {
  printf 'ashlar: %s\n' "$*" >&2
  exit 1
}

identify() { # INITIATOR: sets the CHAP settings of this host
  initiator=$1 user='' secret=${CHAP_SECRET-} mutual_user='' mutual_secret=${CHAP_MUTUAL_SECRET-}
  [ -n "$initiator" ] || fail "this host has no iSCSI initiator name"
  credentials ||
    fail "this script is not for $initiator: run \"ashlar target allow $group --host $initiator\" if it is new, and print the script again"
}

ask() { # USER VARIABLE: prints a secret that is typed in
  [ -t 0 ] || fail "the CHAP secret of $1 is missing: set $2 in the environment, or run the script on a terminal"
  trap 'stty echo; echo >&2' EXIT
  trap 'exit 1' INT TERM
  stty -echo
  printf 'CHAP secret of %s: ' "$1" >&2
  IFS= read -r reply
  [ -n "$reply" ] || fail "the secret is empty"
  printf %s "$reply"
}

need_secrets() {
  [ -z "$user" ] || [ -n "$secret" ] || secret=$(ask "$user" CHAP_SECRET)
  [ -z "$mutual_user" ] || [ -n "$mutual_secret" ] || mutual_secret=$(ask "$mutual_user" CHAP_MUTUAL_SECRET)
}

other_credentials() { # COMMAND. A session keeps its credentials, and would fail when it has to reconnect.
  fail "a session with $group has other CHAP credentials. To replace them, stop using the volumes, run \"$1\", and run the script again"
}

split_portal() { # PORTAL: sets address and port
  port=${1##*:} address=${1%:*}
  address=${address#\[}
  address=${address%]}
}

report() { # PORTAL...: fails unless all are connected
  missing=''
  for portal; do
    connected "$portal" || missing="$missing $portal"
  done
  [ -z "$missing" ] ||
    fail "no path to$missing: check the network and \"ashlar session list --refused\", and run the script again"
  echo "$initiator is logged in to $group at $*"
}
