run() { # ARGUMENT...: runs esxcli. The message omits the options, which can have a secret.
  command=$*
  output=$(esxcli "$@" 2>&1) || fail "esxcli ${command%% --*}: $output"
}

known() { # PORTAL: the adapter has the target at that portal
  split_portal "$1"
  esxcli iscsi adapter target portal list --adapter="$adapter" |
    awk -v want="$target $address $port" '$2 " " $3 " " $4 == want {found = 1} END {exit !found}'
}

connected() { # PORTAL
  known "$1" && esxcli iscsi session connection list --adapter="$adapter" | awk -v want="$target $address logged_in" '
    $1 == "Target:" {name = $2}
    $1 == "ConnectionAddress:" {at = $2}
    $1 == "State:" && name " " at " " $2 == want {found = 1}
    END {exit !found}'
}

chap() { run iscsi adapter target portal auth chap set --adapter="$adapter" --address="$portal" --name="$target" "$@"; }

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

if [ -n "$user" ] && esxcli iscsi session list --adapter="$adapter" |
  awk -v want="$target" '$1 == "Target:" {name = $2} $1 == "AuthenticationMethod:" && $2 == "none" && name == want {found = 1} END {exit !found}'; then
  other_credentials "esxcli iscsi session remove --adapter=$adapter --name=$target"
fi

# Each static target gets CHAP settings of its own. Those of the adapter belong to other storage.
for portal; do
  ! connected "$portal" || continue
  need_secrets
  echo "logging in at $portal"
  known "$portal" || run iscsi adapter discovery statictarget add --adapter="$adapter" --address="$portal" --name="$target"
  chap --direction=mutual --level=prohibited
  if [ -n "$user" ]; then
    chap --direction=uni --level=required --authname="$user" --secret="$secret"
  else
    chap --direction=uni --level=prohibited
  fi
  [ -z "$mutual_user" ] || chap --direction=mutual --level=required --authname="$mutual_user" --secret="$mutual_secret"
done

run storage core adapter rescan --adapter="$adapter"
for portal; do
  for _ in 1 2 3 4 5; do connected "$portal" && break; sleep 2; done
done
report "$@"
