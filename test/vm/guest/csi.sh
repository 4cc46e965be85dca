#!/bin/bash
# csi.sh COMMANDS RELAY - make the VM a node for the CSI driver, and let the test play the kubelet. Both are ports of the test.
#   COMMANDS  sends shell commands, each ended by NUL, and gets "STATUS OUTPUT" and NUL. They can use the functions below
#   RELAY     gets a connection that leads to the driver's socket, and another one whenever it has used the last
# The programs ashlar and csi-sanity are in the directory of "run.sh --share".
set -eEuo pipefail
trap 'echo "line $LINENO: $BASH_COMMAND"' ERR
modprobe -a 9p 9pnet_virtio dm-multipath dm-service-time loop
mount -t 9p -o ro,cache=loose,msize=512000 share /mnt
multipathd
mkdir -p /run/csi/tools /var/lib/kubelet
state=/var/lib/ashlar/csi

perl -MIO::Socket -e '
  $SIG{CHLD} = "IGNORE";
  while (my $test = IO::Socket::INET->new("127.0.0.1:$ARGV[0]")) {
    sysread $test, my $data, 65536 or next;
    next if fork;
    my $driver = IO::Socket::UNIX->new("/run/csi/socket") or exit;
    syswrite $driver, $data;
    my ($from, $to) = fork ? ($test, $driver) : ($driver, $test);
    syswrite $to, $data while sysread $from, $data, 65536;
    shutdown $to, 2;
    exit;
  }' "$2" &

# pause waits a moment without starting a process, which is slow in this VM.
mkfifo /run/csi/never
pause() { read -rt .2 <>/run/csi/never || true; }

# await COMMAND…: it succeeds within 3 minutes
await() {
  local end=$((SECONDS + 180))
  until "$@"; do
    [ $SECONDS -lt $end ] || { echo "not within 3 minutes: $*"; return 1; }
    pause
  done
}

start_driver() { # ARGS…
  rm -f /run/csi/socket
  PATH=/run/csi/tools:$PATH /mnt/ashlar csi --node --endpoint unix:///run/csi/socket --state-dir $state --log-level debug "$@" \
    >>/run/csi/log 2>&1 3>&- &
  echo $! >/run/csi/pid
  disown
  await test -S /run/csi/socket
}

gone() { ! grep -qs '^State:.[^Z]' /proc/"$1"/task/*/status; }
kill_driver() { kill -9 "$(</run/csi/pid)"; }
await_driver_exit() { await gone "$(</run/csi/pid)"; }

# map_of ID: the multipath device of a volume
map_of() { echo "/dev/$(grep -l "^mpath-.*$1" /sys/block/dm-*/dm/uuid | cut -d/ -f4)"; }

# leftovers prints whatever the driver has left on the node, or has changed of its other storage.
leftovers() {
  /run/neighbour check || true
  present | /run/neighbour omit
}

present() {
  grep ' /var/lib/kubelet/' /proc/self/mountinfo || true
  find /var/lib/kubelet -mindepth 1 ! -name lost+found
  find /sys/class/iscsi_session -mindepth 1 -maxdepth 1
  find /sys/block -name 'dm-*' -o -name 'sd*'
  grep -s -v kubelet.img /sys/block/loop*/loop/backing_file || true
  find /etc/iscsi /var/lib/iscsi -mindepth 2 ! -name iface.example 2>/dev/null || true # Debian 12 has only the first
  find $state -type f ! -name node.key
  ls -A /run/ashlar-guests 2>/dev/null || true
}

# wrap TOOL…: the driver runs these through a wrapper, which logs them and can hold one. A line "WHEN PATTERN" in /run/csi/hold
# selects the next command that matches. WHEN is "before", "after", or the number of writes after which the tool is stopped.
# /run/csi/held then exists, and the command continues when that is removed.
wrap() {
  cat >/run/csi/wrapper <<'WRAPPER'
#!/bin/bash
PATH=${PATH#/run/csi/tools:} tool=${0##*/}
echo "$tool $*" >>/run/csi/commands
{ read -r when pattern </run/csi/hold && [[ "$tool $*" =~ $pattern ]] && rm /run/csi/hold; } 2>/dev/null || exec "$tool" "$@"
hold() { echo "$$" >/run/csi/held; while [ -e /run/csi/held ]; do read -rt .2 <>/run/csi/never; done; }
case $when in
  before) hold; exec "$tool" "$@" ;;
  after) "$tool" "$@"; status=$?; hold; exit $status ;;
esac
# Step through the system calls with ptrace (101): TRACEME is 0, DETACH 17, SYSCALL 24, and SETOPTIONS 0x4200 with EXITKILL.
exec perl -e '
  my ($writes, $pid) = (shift, fork);
  syscall(101, 0, 0, 0, 0), exec @ARGV unless $pid;
  while (waitpid($pid, 0) > 0 && (${^CHILD_ERROR_NATIVE} & 0xff) == 0x7f) {
    syscall 101, 0x4200, $pid, 0, 0x100000;
    open my $io, "<", "/proc/$pid/io";
    my ($done) = join("", <$io>) =~ /syscw: (\d+)/;
    syscall(101, 24, $pid, 0, 0), next if $done < $writes;
    open my $held, ">", "/run/csi/held";
    syswrite $held, "$pid\n";
    select undef, undef, undef, .1 while -e "/run/csi/held";
    syscall 101, 17, $pid, 0, 0;
    waitpid $pid, 0;
    last;
  }
  exit($? >> 8 || $?)' "$when" "$tool" "$@"
WRAPPER
  chmod +x /run/csi/wrapper
  for tool; do ln -s ../wrapper "/run/csi/tools/$tool"; done
}

exec 3<>"/dev/tcp/127.0.0.1/$1"
trap - ERR
set +e
n=0
while IFS= read -r -d '' command <&3; do
  out=/run/csi/out.$((n++)) # a command in the background keeps its file
  (set -e; eval "$command") >$out 2>&1 </dev/null 3>&-
  status=$?
  { text=$(<$out); } 2>/dev/null # without NUL bytes
  printf '%d %s\0' $status "$text" >&3
done
