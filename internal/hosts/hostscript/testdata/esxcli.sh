# The commands of an ESXi host that also has other storage at the same portals. Its initiator name is $NAME.
# The address $DOWN does not respond, and the command with the word $BROKEN fails. The target has no volumes.
: >>targets >>connections >>rules
sleep() { :; }
change() { (IFS='|'; printf '%s\n' "$*") >>changes; }
connection_list() { # the address stands for the ISID
  { echo iqn.2026-11.test:other 2001:db8::2; cat connections; } | while read -r name at; do
    printf '   Target: %s\n   ISID: %s\n   ConnectionAddress: %s\n   State: logged_in\n\n' "$name" "$at" "$at"
  done
}
esxcli() {
  case "$*" in
    *"${BROKEN:-nothing}"*) echo broken; return 1 ;;
    'iscsi software get') if [ -e enabled ]; then echo true; else echo false; fi ;;
    'iscsi software set'*) : >enabled; change 'software set' "$4" ;;
    'iscsi adapter list') printf 'Adapter  Driver\nvmhba33  qedi\n'; [ ! -e enabled ] || echo 'vmhba65  iscsi_vmk' ;;
    'iscsi adapter get --adapter=vmhba65') printf 'vmhba65\n   Name: %s\n   Alias:\n   Driver Name: iscsi_vmk\n' "$NAME" ;;
    'storage nmp satp rule list') cat rules ;;
    'storage nmp satp rule add'*) echo 'VMW_SATP_ALUA  ASHLAR' >rules; shift 5; change 'rule add' "$@" ;;
    'iscsi adapter target portal list --adapter=vmhba65') echo 'vmhba65  iqn.2026-11.test:other  192.0.2.1  3260  1'; cat targets ;;
    'iscsi session list --adapter=vmhba65' | 'storage core path list') ;;
    'iscsi session connection list --adapter=vmhba65') connection_list ;;
    'iscsi session remove --adapter=vmhba65 --name=iqn.2026-11.test:g --isid='*)
      sed -i "/ ${6#*=}\$/d" connections
      change "log out ${6#*=}"
      ;;
    'iscsi adapter discovery statictarget add --adapter=vmhba65 '*)
      echo "vmhba65  ${8#*=}  ${7#*=}  1" | sed 's/[][]//g; s/:\([0-9]*  1\)$/  \1/' >>targets
      change "add ${7#*=}"
      ;;
    'iscsi adapter target portal auth chap set --adapter=vmhba65 --address='*' --name=iqn.2026-11.test:g '*)
      shift 8
      at=${1#*=}
      shift 2
      change "chap $at" "$@"
      ;;
    'storage core adapter rescan --adapter=vmhba65')
      awk -v down="${DOWN-}" '$3 != down {print $2, $3}' targets >connections
      ;;
    *) change "unexpected: $*"; return 1 ;;
  esac
}
