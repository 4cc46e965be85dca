# ashlar etcd runs a single embedded etcd member, for trying out ashlar on one machine. The values below are the
# defaults.

# Data directory of etcd.
dir: /var/lib/ashlar/etcd
# HOST:PORT to listen on for the metaservers, which are the clients of etcd.
listen: 127.0.0.1:2379
# HOST:PORT that identifies this member in its data. There are no other members, so nothing listens on the port.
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
