# The commands of an ESXi host that also has other storage at the same portals. Its initiator name is $NAME.
# The address $DOWN does not respond, and the command with the word $BROKEN fails. $METHOD is the authentication of its sessions.
touch targets connections rules
sleep() { :; }
change() { (IFS='|'; printf '%s\n' "$*") >>changes; }
connection() { printf 'vmhba65,%s,00023d000001,0\n   Target: %s\n   ConnectionAddress: %s\n   State: %s\n\n' "$1" "$1" "$2" "$3"; }
esxcli() {
  case "$*" in
    *"${BROKEN:-nothing}"*) echo broken; return 1 ;;
    'iscsi software get') if [ -e enabled ]; then echo true; else echo false; fi ;;
    'iscsi software set'*) touch enabled; change 'software set' "$4" ;;
    'iscsi adapter list') printf 'Adapter  Driver\nvmhba33  qedi\n'; [ ! -e enabled ] || echo 'vmhba65  iscsi_vmk' ;;
    'iscsi adapter get --adapter=vmhba65') printf 'vmhba65\n   Name: %s\n   Alias:\n   Driver Name: iscsi_vmk\n' "$NAME" ;;
    'storage nmp satp rule list') cat rules ;;
    'storage nmp satp rule add'*) echo 'VMW_SATP_ALUA  ASHLAR' >rules; shift 5; change 'rule add' "$@" ;;
    'iscsi adapter target portal list --adapter=vmhba65') echo 'vmhba65  iqn.2026-11.test:other  192.0.2.1  3260  1'; cat targets ;;
    'iscsi session list --adapter=vmhba65') printf '   Target: iqn.2026-11.test:%s\n   AuthenticationMethod: %s\n' other none g "${METHOD-chap}" ;;
    'iscsi session connection list --adapter=vmhba65') connection iqn.2026-11.test:other 2001:db8::2 logged_in; cat connections ;;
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
      while read -r _ name at _; do
        if [ "$at" = "${DOWN-}" ]; then connection "$name" "$at" xpt_wait; else connection "$name" "$at" logged_in; fi
      done <targets >connections
      change rescan
      ;;
    *) change "unexpected: $*"; return 1 ;;
  esac
}
