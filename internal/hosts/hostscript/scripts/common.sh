set -eu

fail() {
  printf 'ashlar: %s\n' "$*" >&2
  exit 1
}

warn() { printf 'ashlar: %s\n' "$*" >&2; }

unfinished='' # set if the script has to fail at its end
leave() {
  warn "$@"
  unfinished=yes
}

await() { # COMMAND...
  for _ in $(seq 30); do
    if "$@"; then return; fi
    sleep 2
  done
  return 1
}

identify() { # INITIATOR: sets the CHAP settings of this host
  initiator=$1 user='' secret=$given mutual_user='' mutual_secret=$given_mutual
  [ -n "$initiator" ] || fail "this host has no iSCSI initiator name"
  credentials || fail "this script is not for $initiator: run \"$allow $initiator\" if it is new, and print the script again"
  [ -n "$user" ] || secret=''
  [ -n "$mutual_user" ] || mutual_secret=''
}

ask() { # USER: prints a secret that is typed in, if there is a terminal
  [ -t 0 ] || return 0
  trap 'stty echo; echo >&2' EXIT
  trap 'exit 1' INT TERM
  stty -echo
  printf 'CHAP secret of %s: ' "$1" >&2
  IFS= read -r reply
  printf %s "$reply"
}

read_secrets() { # NEEDED: sets has_secrets, unless the host can do with those that it has stored
  has_secrets=yes
  [ -n "$user" ] || return 0
  [ -n "$secret" ] || secret=$(ask "$user")
  if [ -z "$1$secret$mutual_secret" ]; then
    has_secrets=''
    warn "this host keeps its stored CHAP secret. If the secret has changed, $how_to_give, and run the script again"
    return
  fi
  [ -n "$secret" ] || fail "the CHAP secret of $user is missing: $how_to_give, or type it on a terminal"
  [ -n "$mutual_user" ] || return 0
  [ -n "$mutual_secret" ] || mutual_secret=$(ask "$mutual_user")
  [ -z "$mutual_secret" ] || return 0
  problem="the CHAP secret of $mutual_user is missing: $how_to_give_mutual, or type it on a terminal"
  [ "$mutual" = optional ] || fail "$problem"
  warn "$problem. Until then, this host uses one-way CHAP"
  mutual_user=''
}

split_portal() { # PORTAL: sets address and port
  port=${1##*:} address=${1%:*}
  address=${address#\[}
  address=${address%]}
}

join_portal() { # ADDRESS PORT
  case $1 in *:*) echo "[$1]:$2" ;; *) echo "$1:$2" ;; esac
}

join_lines() { awk '{printf "%s ", $0}'; } # ESXi has no tr

is_in() { # WORD LIST
  case " $(echo "$2" | join_lines) " in *" $1 "*) ;; *) return 1 ;; esac
}

# Each system provides these functions. All but the first three take a portal.
#   portals      prints the portals at which the host has settings or sessions for the target
#   paths        prints "KEY NAA STATE DISK" for each path of each disk. STATE is "ok" if it works. For a volume with
#                a kept identity, NAA is a word made of the designator that the system prefers
#   rescan       looks for changed LUNs
#   path_key     prints the KEY of the portal's paths
#   stored, has_session, connected
#   outdated     prints yes, maybe or no: whether the session has other credentials than the script
#   obstacle     prints why the system cannot end the session safely, or nothing
#   store, forget, log_in (for several portals), log_out, restore (after a failed login)
#   logout_command

disk_problems() { # PORTAL...: prints what keeps a volume from being one disk with a working path through each portal
  keys=''
  for at; do keys="$keys $(path_key "$at")"; done
  table=$(paths) || table=''
  printf '%s\n%s\n' "$(echo "$volumes" | sed 's/^./volume &/')" "$table" | awk -v keys="$keys" '
    $1 == "volume" {name[$2] = $3; next}
    $3 == "ok" {works[$1 " " $2] = 1}
    $3 == "unclaimed" {print $4 " is not part of a multipath device"}
    NF && !seen[$2 " " $4]++ {disks[$2]++}
    END {
      n = split(keys, key, " ")
      for (naa in name) {
        if (disks[naa] > 1) print "volume " name[naa] " appears as " disks[naa] " disks"
        for (i = 1; i <= n; i++) if (!works[key[i] " " naa]) print "volume " name[naa] " has no working path through " key[i]
      }
    }'
}

disks_work() { [ -z "$(disk_problems "$@")" ]; }

lacks_volume() { # PORTAL. A gateway hides a LUN that has got another volume until the host logs in again.
  table=$(paths) || exit
  for naa in $(echo "$volumes" | cut -d ' ' -f 1); do
    is_in "$(path_key "$1") $naa" "$table" || return 0
  done
  return 1
}

only_connected() { # PORTAL...
  for at; do
    if connected "$at"; then echo "$at"; fi
  done
}

can_end() { # PORTAL: no disk depends on its session. Otherwise it sets why.
  why=$(obstacle "$1") || exit
  [ -z "$why" ] || return 1
  connected "$1" || return 0
  why='it is the only working path'
  [ "$(only_connected $(portals) | wc -l)" -gt 1 ] || return 1
  table=$(paths) || exit
  why=$(echo "$table" | awk -v key="$(path_key "$1")" '
    $1 == key {own[$4] = 1}
    $1 != key && $3 == "ok" {spare[$4] = 1}
    END {for (disk in own) if (!spare[disk]) {print disk " has no other working path"; exit}}')
  [ -z "$why" ]
}

by_hand() { echo "($why): stop using the volumes, run \"$(logout_command "$1")\", and run the script again"; }

no_path() { # PORTALS
  fail "no path to $1: check the network, the secret and \"ashlar session list --refused\", and run the script again"
}

check_disks() { # PORTAL...
  ! await disks_work "$@" || return 0
  disk_problems "$@" | sort | sed 's/^/ashlar: /' >&2
  fail "each volume must be one disk with all its paths. If the volumes of $group have changed, print the script again. $disk_advice"
}

renew() { # PORTAL: stores the credentials for a working session. If it needs to, it logs in again and waits for the disks.
  state=$(outdated "$1")
  [ -n "$has_secrets" ] || state=no
  if [ "$state" = no ] && ! lacks_volume "$1"; then
    [ -z "$has_secrets" ] || store "$1"
    return 0
  fi
  if can_end "$1"; then
    echo "logging in again at $1"
    [ -z "$has_secrets" ] || store "$1"
    log_out "$1"
    log_in "$1"
    if ! connected "$1"; then
      restore "$1"
      warn "the new login has failed, so the remaining paths keep their settings"
      no_path "$1"
    fi
    tested=yes
    check_disks "$1"
    return 0
  fi
  # Only one path gets credentials that no login has tested. Whether they are right or wrong, a path works after a reboot.
  outcome='are stored'
  if [ "$state" = no ] || [ -n "$tested" ]; then
    [ -z "$has_secrets" ] || store "$1"
  elif [ -z "$untested_at" ]; then
    store "$1"
    untested_at=$1
  else
    outcome="are untested, and stored only for $untested_at"
  fi
  case $state in
    yes) leave "the new CHAP settings $outcome. The session at $1 would reconnect with its old ones. It cannot be ended $(by_hand "$1")" ;;
    maybe) warn "the CHAP settings $outcome. If they are new, the session at $1 would reconnect with its old ones. It cannot be ended $(by_hand "$1")" ;;
    no) leave "the session at $1 lacks a volume, and cannot be ended $(by_hand "$1")" ;;
  esac
}

attach() { # PORTAL...: makes the host match the target. It adds paths before it ends any.
  kept='' stale='' needed='' new='' old='' untested_at=''
  existing=$(portals)
  set -f # an IPv6 portal looks like a pattern
  for portal in $existing; do
    if is_in "$portal" "$*"; then
      continue
    elif is_in "$portal" "$cluster_portals" || is_in "*:${portal##*:}" "$cluster_portals"; then
      kept="$kept $portal"
    elif stored "$portal"; then # unlike the session of a boot firmware
      stale="$stale $portal"
    fi
  done
  for portal; do
    if ! stored "$portal" || ! has_session "$portal" || [ "$(outdated "$portal")" = yes ]; then needed=yes; fi
  done
  read_secrets "$needed"

  for portal in "$@" $kept; do
    if connected "$portal"; then
      old="$old $portal"
      continue
    fi
    [ -n "$has_secrets" ] || continue
    if has_session "$portal" && [ "$(outdated "$portal")" != no ]; then
      if can_end "$portal"; then
        log_out "$portal"
      else
        leave "the session at $portal is down, and keeps its old CHAP settings. It cannot be ended $(by_hand "$portal")"
      fi
    fi
    store "$portal"
    if is_in "$portal" "$*" && ! has_session "$portal"; then
      echo "logging in at $portal"
      new="$new $portal"
    fi
  done
  [ -z "$new" ] || log_in $new
  rescan
  tested=$(only_connected $new) # set if a login with the script's credentials has succeeded
  if [ -n "$new" ] && [ -z "$tested" ]; then # the secret may be wrong
    [ -z "$old" ] || warn "no new login has succeeded, so the working paths keep their settings"
    no_path "${new# }"
  fi

  await disks_work $(only_connected "$@") || true # a new login can repair that
  for portal in $old; do renew "$portal"; done
  missing=''
  for portal; do
    connected "$portal" || missing="$missing $portal"
  done
  [ -z "$missing" ] || no_path "${missing# }"

  for portal in $stale; do
    if can_end "$portal"; then
      echo "removing the path to $portal, where the cluster has no gateway"
      forget "$portal"
    else
      leave "the cluster has no gateway at $portal, but the session there cannot be ended $(by_hand "$portal")"
    fi
  done
  check_disks "$@"
}

finish() { # PORTAL...
  [ -z "$unfinished" ] || exit 1
  echo "$initiator is logged in to $group at $*"
}
