run() { # ARGUMENT...: runs esxcli. The message omits the options, which can have a secret.
  command=$*
  output=$(esxcli "$@" 2>&1) || fail "esxcli ${command%% --*}: $output"
}

portals() {
  run iscsi adapter target portal list --adapter="$adapter"
  echo "$output" | while read -r _ name address port _; do
    [ "$name" != "$target" ] || join_portal "$address" "$port"
  done
}

stored() { is_in "$1" "$(portals)"; }

connections() { # prints "ADDRESS ISID STATE" for each one of the target. The list has no ports.
  run iscsi session connection list --adapter="$adapter"
  echo "$output" | awk -v target="$target" '
    $1 == "Target:" {name = $2}
    $1 == "ISID:" {isid = $2}
    $1 == "ConnectionAddress:" {at = $2}
    $1 == "State:" && name == target {print at, isid, $2}'
}

path_key() {
  split_portal "$1"
  echo "$address"
}

isids() { connections | awk -v at="$(path_key "$1")" '$1 == at {print $2}'; }

has_session() { stored "$1" && [ -n "$(isids "$1")" ]; }

connected() { stored "$1" && connections | awk -v at="$(path_key "$1")" '$1 == at && $3 == "logged_in" {found = 1} END {exit !found}'; }

paths() { # without those that the administrator has turned off
  sessions=$(connections) || exit
  run storage core path list
  { echo "$sessions" | sed 's/^/session /'; echo "$output"; } | awk -v target="$target" -v adapter="$adapter" '
    $1 == "session" {n++; at[n] = $2; isid[n] = $3; up[n] = $4 == "logged_in"}
    $1 == "Device:" {device = $2}
    $1 == "Adapter:" {through = $2}
    $1 == "State:" {state = $2}
    $1 " " $2 == "Target Identifier:" && through == adapter && device ~ /^(naa|eui|t10)/ && state != "off" {
      split($3, id, ",")
      for (i = 1; i <= n; i++) if (id[2] == target && id[1] "," == isid[i] ",") print at[i], (device ~ /^naa/ ? substr(device, 5) : device), (state == "active" && up[i] ? "ok" : "down"), device
    }'
}

outdated() { # ESXi does not show a secret
  own=$(isids "$1" | join_lines)
  run iscsi session list --adapter="$adapter"
  echo "$output" | awk -v target="$target" -v own=" $own" -v chap="${user:+1}" '
    $1 == "Target:" {name = $2}
    $1 == "ISID:" {isid = $2}
    $1 == "AuthenticationMethod:" && name == target && index(own, " " isid " ") && (tolower($2) == "none") == (chap == 1) {other = 1}
    END {print other ? "yes" : chap ? "maybe" : "no"}'
}

obstacle() {
  if connections | awk -v at="$(path_key "$1")" '$1 == at {own[$2] = 1} $1 != at {other[$2] = 1} END {for (i in own) if (other[i]) exit; exit 1}'; then
    echo 'another path has the same ISID'
  elif [ -n "$volumes" ] && connected "$1" && [ -z "$(paths)" ]; then
    echo '"esxcli storage core path list" shows no disk'
  fi
}

store() { # Each static target gets CHAP settings of its own. Those of the adapter belong to other storage.
  stored "$1" || run iscsi adapter discovery statictarget add --adapter="$adapter" --address="$1" --name="$target"
  set -- iscsi adapter target portal auth chap set --adapter="$adapter" --address="$1" --name="$target"
  run "$@" --direction=mutual --level=prohibited
  if [ -n "$user" ]; then
    run "$@" --direction=uni --level=required --authname="$user" --secret="$secret"
  else
    run "$@" --direction=uni --level=prohibited
  fi
  [ -z "$mutual_user" ] || run "$@" --direction=mutual --level=required --authname="$mutual_user" --secret="$mutual_secret"
}

rescan() { run storage core adapter rescan --adapter="$adapter"; }

log_in() {
  rescan
  for at; do
    for _ in 1 2 3 4 5; do connected "$at" && break; sleep 2; done
  done
}

log_out() {
  for isid in $(isids "$1"); do run iscsi session remove --adapter="$adapter" --name="$target" --isid="$isid"; done
}

logout_command() { echo "esxcli iscsi session remove --adapter=$adapter --name=$target"; }

restore() { :; } # the old secret cannot be read

forget() {
  log_out "$1"
  run iscsi adapter discovery statictarget remove --adapter="$adapter" --address="$1" --name="$target"
  log_in $(portals) # a session at another port of the address has ended too
}

disk_advice='"esxcli storage core path list" shows the paths'

run iscsi software get
[ "$output" = true ] || run iscsi software set --enabled=true
adapter=$(find_adapter)
[ -n "$adapter" ] || fail 'the software iSCSI adapter is missing in "esxcli iscsi adapter list"'
run iscsi adapter get --adapter="$adapter"
identify "$(echo "$output" | awk '$1 == "Name:" {print tolower($2)}')"

# Round robin uses only the optimized paths, which lead to one gateway.
run storage nmp satp rule list
case $output in
  *ASHLAR*) ;;
  *) run storage nmp satp rule add --satp=VMW_SATP_ALUA --vendor=ASHLAR --claim-option=tpgs_on --psp=VMW_PSP_RR --description=ashlar ;;
esac

attach "$@"
paths | awk '$3 == "ok" {n[$4]++} END {for (disk in n) print disk ", paths: " n[disk]}' | sort
finish "$@"
