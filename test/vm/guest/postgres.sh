#!/bin/bash
# postgres.sh PORTAL IQN STEP - runs PostgreSQL with its tables, log and indexes on LUNs 0, 1 and 2. The second disk of
# the VM is the image of postgres-image.sh.
#   create    makes the file systems and the tables of pgbench
#   load      runs pgbench until the connection to the target is lost
#   recover   starts after a crash, checks the database, adds transactions and crashes again
set -euo pipefail
portal=$1 iqn=$2 step=$3 volumes=(data log index)
disk() { for d in /dev/disk/by-path/*-iscsi-"$iqn"-lun-"$1"; do [ -b "$d" ] && readlink -f "$d" && return; done; return 1; }
pg() { LC_ALL=C TZ=UTC PGHOST=/tmp PGDATA=/data/pg PGCTLTIMEOUT=600 chroot --userspec 1000:1000 /mnt "/postgres/$1" "${@:2}"; }
sql() { pg psql -XAtq -v ON_ERROR_STOP=1 -c "$1"; }
count() { echo "$1 $(sql 'select count(*) from pgbench_history') transactions"; }

iscsiadm -m discovery -t sendtargets -p "$portal"
iscsiadm -m node -T "$iqn" -p "$portal" --login
mount -o ro /dev/vdb /mnt
mount --rbind /dev /mnt/dev
mount --bind /tmp /mnt/tmp
for lun in 0 1 2; do
  for _ in $(seq 300); do disk $lun >/dev/null && break; sleep .1; done
  [ "$step" != create ] || mkfs.ext4 -q -F -E root_owner=1000:1000 "$(disk $lun)"
  mount -o noatime "$(disk $lun)" "/mnt/${volumes[lun]}"
done
if [ "$step" = create ]; then
  pg initdb --data-checksums --waldir /log/pg --auth trust --no-instructions >/dev/null
  printf '%s\n' "listen_addresses = ''" "unix_socket_directories = '/tmp'" "checkpoint_timeout = 30s" "shared_buffers = 4MB" \
    "max_wal_size = 128MB" "jit = off" >>/mnt/data/pg/postgresql.conf
  install -d -o 1000 -g 1000 /mnt/index/pg
fi
rm -f /mnt/data/pg/postmaster.pid # another process may have that number after a reboot
pg pg_ctl start --silent --log /tmp/log || { cat /tmp/log; exit 1; }

case $step in
  create)
    sql "create tablespace indexes location '/index/pg'"
    sql "create extension amcheck"
    pg pgbench --initialize --quiet --init-steps dtGp --index-tablespace indexes
    sql "create index on pgbench_history (aid, mtime) tablespace indexes"
    sql "create index on pgbench_accounts (abalance) tablespace indexes"
    pg pg_ctl stop --silent
    sync
    ;;
  load)
    pg pgbench --no-vacuum --client 4 --rate 30 --time 1200 &
    for _ in $(seq 240); do count committed; sleep 5; done &
    for _ in $(seq 1200); do
      grep -q LOGGED_IN /sys/class/iscsi_session/session2/state || exit 0 # session1 is the neighbour's
      sleep 1
    done
    exit 1
    ;;
  recover)
    grep 'automatic recovery in progress' /tmp/log
    count found
    pg pg_amcheck --heapallindexed --parent-check --database postgres
    echo "amcheck is clean"
    # Each transaction adds the same amount to all four tables.
    [ "$(sql 'select count(distinct s) from (select sum(abalance) s from pgbench_accounts union all select sum(tbalance) from pgbench_tellers
      union all select sum(bbalance) from pgbench_branches union all select sum(delta) from pgbench_history) sums')" = 1 ]
    echo "the balances agree"
    pg pgbench --no-vacuum --transactions 50 >/dev/null
    count committed
    if grep -E 'WARNING|ERROR|PANIC' /tmp/log || dmesg | grep -E 'I/O error|EXT4-fs error'; then exit 1; fi
    ;;
esac
