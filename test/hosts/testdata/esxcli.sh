# The commands of an ESXi host. script_host_test.go carries out esxcli.
sleep() { :; }
esxcli() (
  IFS=$(printf '\t')
  printf '%s\n' "$*" >&3
  while IFS= read -r line <&4; do
    case $line in 'exit '?) exit "${line#exit }" ;; esac
    printf '%s\n' "$line"
  done
)
