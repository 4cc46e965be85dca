#!/usr/bin/env bash
# postgres-image.sh FILE - write an ext4 image with this machine's PostgreSQL and its libraries, for guest/postgres.sh.
set -euo pipefail
bin=$(printf '%s\n' /usr/lib/postgresql/*/bin/postgres | sort -V | tail -1)
[ -x "$bin" ] || { echo "postgres-image.sh: PostgreSQL is missing: run make test-deps FOR=faults" >&2; exit 1; }
home=${bin%/bin/postgres}
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
umask 022
chmod 755 "$root"
files=("$home"/bin/{postgres,initdb,pg_ctl,pg_amcheck,pgbench,psql} "$home"/lib/{amcheck,plpgsql,dict_snowball}.so /bin/sh)
mapfile -t libraries < <(ldd "${files[@]}" | grep -o '/[^ ]* (0x' | cut -d' ' -f1 | sort -u)
cp -L --parents "${files[@]}" "${libraries[@]}" "$root"
cp -rL --parents "/usr/share/postgresql/${home##*/}" /usr/share/zoneinfo/UTC "$root"
mkdir -p "$root"/{etc,dev,tmp,data,log,index}
ln -s "$home/bin" "$root/postgres"
echo 'postgres:x:1000:1000::/tmp:/bin/sh' >"$root/etc/passwd"
mkfs.ext4 -q -O ^has_journal -m0 -d "$root" "$1" "$(($(du -sm "$root" | cut -f1) + 64))M"
