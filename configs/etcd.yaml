# ashlar etcd runs the built-in etcd: a single member, or under ashlar machine run one of three. The values below are
# the defaults.

# Data directory of etcd.
dir: /var/lib/ashlar/etcd
# HOST:PORT to listen on for the metaservers, which are the clients of etcd, and for the other members.
listen: 127.0.0.1:2379
# HOST:PORT at which they reach this daemon. Empty means listen. Required if managed is set and listen is a wildcard.
advertise: ""
# Whether the active metaserver decides if this daemon runs a member, and with which others. ashlar machine run sets it.
# The directory of a single member is converted, and needs this setting from then on. If false, the daemon runs a single
# member, and an empty directory becomes a new etcd.
managed: false
# HOST:PORT that identifies a single member in its data. Nothing listens on the port.
peer-listen: 127.0.0.1:2380
# HOST:PORT of every metaserver, from which etcd learns which certificates to trust. Required only if no other daemon
# shares identity-dir.
metaservers: []
# HOST:PORT of the HTTP server for metrics, health checks and profiles. Empty disables it.
admin-listen: ""
# Minimum level of log messages: debug, info, warn or error.
log-level: warn
# Directory with this machine's certificate, written by "ashlar machine join" and shared by all daemons on the machine.
# If empty, the daemon has no certificate.
identity-dir: /var/lib/ashlar/identity
# Whether to admit other machines while this one has no certificate. Everybody who reaches the address in listen can then
# read and change all volumes.
open: false
