#!/bin/sh
# The entry point of the image that stands in for docker.io/library/postgres: create the database once, then run it.
set -e
if [ ! -s "$PGDATA/PG_VERSION" ]; then
  echo "$POSTGRES_PASSWORD" >/tmp/password
  initdb --username postgres --pwfile /tmp/password --auth-host scram-sha-256 --auth-local trust
fi
exec postgres -c unix_socket_directories=/tmp -c listen_addresses='*' -c jit=off
