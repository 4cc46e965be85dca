value() { # FILE of sysfs: sets text
  text=''
  IFS= read -r text 2>/dev/null <"$1" || true
  [ "$text" != '(null)' ] || text=''
}

sessions() ( # prints "PORTAL DIRECTORY STATE" for each session with the target, without those of "ashlar host"
  set +f
  for session in /sys/class/iscsi_session/session*; do
    value "$session/targetname"
    [ "$text" = "$target" ] || continue
    value "$session/ifacename"
    case $text in ashlar-*) continue ;; esac
    connection=/sys/class/iscsi_connection/connection${session##*session}:0
    value "$connection/persistent_address"
    address=$text
    value "$connection/persistent_port"
    port=$text
    value "$session/state"
    echo "$(join_portal "$address" "$port") $session $text"
  done
)

sessions_at() { sessions | awk -v at="$1" '$1 == at {print $2}'; }
has_session() { [ -n "$(sessions_at "$1")" ]; }
connected() { sessions | awk -v at="$1" '$1 == at && $3 == "LOGGED_IN" {found = 1} END {exit !found}'; }
path_key() { echo "$1"; }

node() { iscsiadm -m node -T "$target" -I default -p "$@"; }
stored() { node "$1" >/dev/null 2>&1; }

portals() {
  {
    sessions | cut -d ' ' -f 1
    iscsiadm -m node 2>/dev/null | while read -r at name; do
      split_portal "${at%,*}"
      if [ "$name" = "$target" ] && stored "${at%,*}"; then join_portal "$address" "$port"; fi
    done
  } | sort -u
}

paths() ( # also prints the LUN and the path's device, and gives the unclaimed paths to multipathd
  set +f
  checked=$(multipathd show paths raw format '%d %t %T' 2>/dev/null | awk '$2 " " $3 == "active ready" {printf " %s ", $1}')
  sessions | while read -r at session up; do
    for block in "$session"/device/target*/*:*/block/*; do
      unit=${block%/block/*} sd=${block##*/}
      value "$unit/wwid"
      [ -n "$text" ] || continue
      naa=${text#naa.} disk=/dev/$sd state=ok
      case $naa in *[!0-9a-f]*) naa=$(printf %s "$naa" | sed 's/\\0//g' | LC_ALL=C tr -cd 'A-Za-z0-9.') ;; esac # a kept identity
      find_wwid "$naa"
      set -- "$block"/holders/*/dm
      value "$1/uuid"
      if [ "$text" = "mpath-$wwid" ]; then
        value "$1/name"
        disk=/dev/mapper/$text
        case $checked in *" $sd "*) ;; *) state=down ;; esac
        [ -e "$disk" ] || state=unclaimed # udev has not created it yet
      elif [ "$multipath" != unused ]; then
        state=unclaimed
      fi
      value "$block/size"
      [ "$text" != 0 ] || state=empty
      [ "$up" = LOGGED_IN ] || state=down
      if [ $state = unclaimed ]; then
        { multipath -a "$wwid"; multipathd add path "$sd"; multipathd add map "$wwid"; } >/dev/null 2>&1 </dev/null || true
      fi
      echo "$at $naa $state $disk ${unit##*:} $sd"
    done
  done
)

outdated() {
  for session in $(sessions_at "$1"); do
    for setting in "username=$user" "username_in=$mutual_user" ${secret:+"password=$secret"} ${mutual_secret:+"password_in=$mutual_secret"}; do
      value "$session/${setting%%=*}"
      if [ "$text" != "${setting#*=}" ]; then
        echo yes
        return
      fi
    done
  done
  echo no
}

obstacle() {
  for session in $(sessions_at "$1"); do
    value "$session/ifacename"
    [ "$text" = default ] || echo "it uses the iface $text"
  done | grep -m 1 . && return
  for disk in $(paths | awk -v at="$1" '$1 == at {print $4}'); do
    if [ "$disk" = "${disk#/dev/mapper/}" ]; then
      echo "$disk is not part of a multipath device"
      return
    fi
    # A new session has another ISID, so the registration of the old one does not admit it. Any working path can read the keys.
    if [ -n "$(only_connected $(portals))" ] && { ! keys=$(mpathpersist --in --read-keys "$disk" 2>/dev/null) || echo "$keys" | grep -q '^[[:space:]]*0x'; }; then
      echo "$disk may have a persistent reservation"
      return
    fi
  done
}

store() { # A discovery would reset the records of other targets.
  if ! has_session "$1"; then node "$1" -o delete 2>/dev/null || true; fi
  stored "$1" || node "$1" -o new >/dev/null
  method=None
  [ -z "$user" ] || method=CHAP
  node "$1" -o update -n node.startup -v "$startup" -n node.leading_login -v No -n node.session.nr_sessions -v 1 -n node.session.scan -v auto \
    -n node.session.auth.authmethod -v "$method" -n node.session.auth.username -v "$user" -n node.session.auth.password -v '' \
    -n node.session.auth.username_in -v "$mutual_user" -n node.session.auth.password_in -v ''
  [ -n "$user" ] || return 0
  # The secrets go straight into the record, because every user can see the arguments of iscsiadm.
  split_portal "$1"
  records=$(find /etc/iscsi/nodes /var/lib/iscsi/nodes -type f 2>/dev/null |
    grep -F "/nodes/$target/$address,$port" | grep -E ",$port(,[^/]*/default)?\$") || fail "cannot find the node record of $address"
  for record in $records; do
    printf 'node.session.auth.password = %s\n' "$secret" >>"$record"
    [ -z "$mutual_user" ] || printf 'node.session.auth.password_in = %s\n' "$mutual_secret" >>"$record"
  done
}

log_in() {
  for at; do node "$at" --login >/dev/null & done
  wait
}

log_out() { # keeps the session's credentials for restore
  for session in $(sessions_at "$1"); do
    old_user=$(value "$session/username" && printf %s "$text")
    old_secret=$(value "$session/password" && printf %s "$text")
    old_mutual_user=$(value "$session/username_in" && printf %s "$text")
    old_mutual_secret=$(value "$session/password_in" && printf %s "$text")
    iscsiadm -m session -r "${session##*session}" --logout >/dev/null
  done
}

logout_command() { echo "iscsiadm -m node -T $target --logout"; }

restore() {
  user=$old_user secret=$old_secret mutual_user=$old_mutual_user mutual_secret=$old_mutual_secret
  store "$1"
  log_in "$1"
  if connected "$1"; then
    fail "the login at $1 works only with the old CHAP settings, which the host keeps: check the secret, or print the script again"
  fi
}

forget() {
  log_out "$1"
  if stored "$1"; then node "$1" -o delete; fi
}

udev_descriptors() ( # DEVICE: prints those that udev has open for it
  set +f
  device=$(readlink -f "$1")
  for process in /proc/[0-9]*; do
    value "$process/comm"
    case $text in *udev*) find "$process/fd" -lname "$device" 2>/dev/null || true ;; esac
  done
)

# The rescan makes udev open the disk for a moment. Its read may then wait for a path, which never comes. That wait is ended
# only if udev is the disk's only user, because the I/O of any other must wait until the volume is mapped again.
remove_map() { # MULTIPATH-DEVICE, whose volume is unmapped
  unqueued=no
  for _ in $(seq 15); do
    multipath -f "${1##*/}" >/dev/null 2>&1 && return
    probes=$(udev_descriptors "$1")
    sleep 1
    opens=$(dmsetup info -c --noheadings -o open "${1##*/}") || continue
    if [ -n "$probes" ] && [ "$opens" -eq "$(echo "$probes" | wc -l)" ] && [ "$(udev_descriptors "$1")" = "$probes" ]; then
      multipathd disablequeueing map "${1##*/}" >/dev/null && unqueued=yes
    fi
  done
  [ $unqueued = no ] || multipathd restorequeueing map "${1##*/}" >/dev/null || true
  return 1
}

rescan() { # also removes the unused disks of unmapped volumes, whose size a rescan sets to 0
  iscsiadm -m node -T "$target" --rescan >/dev/null 2>&1 || true # it fails without a session
  table=$(paths)
  for naa in $(echo "$table" | awk '$3 == "empty" {empty[$2] = 1} $3 == "ok" {ok[$2] = 1} END {for (naa in empty) if (!ok[naa]) print naa}'); do
    ! is_in "$naa" "$volumes" || continue
    disk=$(echo "$table" | awk -v naa="$naa" '$2 == naa {print $4; exit}')
    if [ "$disk" = "${disk#/dev/mapper/}" ] || ! remove_map "$disk"; then
      leave "the volume of $disk is no longer mapped: stop using the disk, remove it, and run the script again"
      continue
    fi
    echo "removing $disk, whose volume is no longer mapped"
    find_wwid "$naa"
    multipath -w "$wwid" >/dev/null || true # the list of WWIDs need not have it
    for sd in $(echo "$table" | awk -v naa="$naa" '$2 == naa {print $6}'); do echo 1 >"/sys/block/$sd/device/delete"; done
  done
}

configured() { multipathd show config | grep -Eq '^[[:space:]]*vendor[[:space:]]+"?\^?ASHLAR'; }
squeeze() { tr -d ' \t'; }
old_keywords() { grep -Ev "($(echo "$multipath_keywords" | tr ' ' '|')) yes" | squeeze; }

configure_multipath() {
  # An older multipathd complains of new keywords. A file that differs only in those is replaced.
  config=$(multipathd show config)
  for keyword in $multipath_keywords; do
    case $config in *"$keyword"*) ;; *) multipath_text=$(echo "$multipath_text" | grep -v "$keyword yes") ;; esac
  done
  if [ -f "$multipath_file" ] && [ "$(squeeze <"$multipath_file")" != "$(echo "$multipath_text" | squeeze)" ] &&
    [ "$(old_keywords <"$multipath_file")" = "$(echo "$multipath_text" | old_keywords)" ]; then
    echo "$multipath_text" >"$multipath_file"
    multipathd reconfigure >/dev/null
  fi
  if ! configured; then
    mkdir -p "${multipath_file%/*}"
    [ -s "$multipath_file" ] || echo "$multipath_text" >"$multipath_file"
    multipathd reconfigure >/dev/null
    for _ in $(seq 30); do configured && break; sleep 1; done
    configured || fail "multipathd has not read a device section for ASHLAR from $multipath_file: check its config_dir"
  fi
  # This precedes the login, so that LVM does not take a single path.
  for naa in $(echo "$volumes" | cut -d ' ' -f 1); do
    find_wwid "$naa"
    multipath -a "$wwid" >/dev/null || fail "cannot add $wwid to the WWIDs of multipath"
  done
}

disk_advice='Do not use /dev/sdX beside a multipath device. "multipath -d -v3" shows why multipathd does not claim a path'

[ "$(id -u)" = 0 ] || fail "run this script as root"
command -v iscsiadm >/dev/null || fail "install open-iscsi (Red Hat: iscsi-initiator-utils)"
# Starting multipathd can change other disks, so that is left to the administrator.
if [ "$multipath" != unused ] && ! multipathd show config 2>/dev/null | grep -q '^defaults'; then
  why='multipathd is not running: run "systemctl enable --now multipathd" (Red Hat: "mpathconf --enable --with_multipathd y")'
  command -v multipathd >/dev/null || why='install multipath-tools (Red Hat: device-mapper-multipath)'
  [ "$multipath" = optional ] || fail "$why"
  warn "this host gets only one path. For more, $why"
  multipath=unused
  for portal; do
    if has_session "$portal"; then set -- "$portal"; fi
  done
  set -- "$1"
fi
if [ -d /run/systemd/system ]; then
  systemctl --quiet enable --now iscsid
  [ "$multipath" = unused ] || systemctl --quiet enable --now multipathd
  systemctl --quiet enable open-iscsi 2>/dev/null || systemctl --quiet enable iscsi
else
  warn 'without systemd, start iscsid and multipathd at boot, and then run "iscsiadm -m node --loginall=automatic"'
fi
identify "$(sed -n 's/^InitiatorName=\([^[:space:]]*\).*/\1/p' /etc/iscsi/initiatorname.iscsi | tr '[:upper:]' '[:lower:]')"
[ "$multipath" = unused ] || configure_multipath

# "onboot" marks the paths of a root disk, which must outlast the shutdown of the other sessions.
startup=automatic
if iscsiadm -m node -T "$target" -o show 2>/dev/null | grep -q '^node.startup = onboot'; then startup=onboot; fi

attach "$@"
iscsiadm -m node -T "$target" -I default -o update -n node.startup -v "$startup"
paths | awk '$3 == "ok" {n["LUN " $5 " is " $4]++} END {for (lun in n) print lun ", paths: " n[lun]}' | sort -k 2n
finish "$@"
