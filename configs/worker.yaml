# ashlar worker copies volume data to and from backup repositories, and serves exports and imports. It stores nothing.
# The values below are the defaults.

# Unique name of the worker. If empty, it is the host name.
name: ""
# HOST:PORT for exports, imports and fills. If it is empty or in use, the worker still runs backups and restores, but
# gateways cannot fetch unfilled blocks from it.
listen: 127.0.0.1:7470
# HOST:PORT at which gateways, metaservers, the command line and the console reach the worker, if that is not listen.
# Required if listen is a wildcard address.
advertise: ""
# HOST:PORT of the metaservers. On a machine with a certificate one is enough: the others are learned, and stored in
# identity-dir.
metaservers:
  - 127.0.0.1:7400
# Limit on the volume data that this worker sends to repositories, in bytes per second, such as 50MiB. The same limit
# applies separately to what it receives, also from another SAN, but not to the blocks that hosts are waiting for. It holds
# on average: each object of up to 16 MiB is sent at full speed. 0 means no limit.
bandwidth-bytes: 0
# CPU priority of the process, as for nice(1): from 0 to 19. A higher value leaves more CPU time to the gateway and the
# chunkservers on the same machine, but a backup may then get less than its pool's share. 0 keeps the priority
# that the worker was started with.
nice: 0
# HOST:PORT of the HTTP server for metrics, health checks and profiles. Empty disables it.
admin-listen: 127.0.0.1:7475
# Minimum level of log messages: debug, info, warn or error.
log-level: info
# Directory with this machine's certificate, written by "ashlar machine join" and shared by all daemons on the machine.
# If empty, the daemon has no certificate.
identity-dir: /var/lib/ashlar/identity
# Whether to admit other machines while this one has no certificate. Everybody who reaches the address in listen can then
# read and change all volumes.
open: false
