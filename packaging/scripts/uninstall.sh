#!/bin/sh
# Removes what install.sh has put into /usr/local. It stops the service, and keeps the configuration and the data.
set -eu
if [ $# != 0 ] || [ "$(id -u)" != 0 ]; then
  echo "uninstall.sh: run it as root, without arguments" >&2
  exit 1
fi
cd /usr/local
sh share/ashlar/preremove.sh remove
grep -v '^share/ashlar/' share/ashlar/files | xargs rm -f
sh share/ashlar/postremove.sh remove
rm -rf share/ashlar share/doc/ashlar
