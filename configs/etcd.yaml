# ashlar etcd: a single embedded etcd, for trying ashlar out on one machine. These are the defaults.

# Data directory.
dir: /var/lib/ashlar/etcd
# HOST:PORT for clients, that is the metaservers.
listen: 127.0.0.1:2379
# HOST:PORT that names the member in its data. There are no other members, so the port stays closed.
peer-listen: 127.0.0.1:2380
# HOST:PORT of the metaservers, which tell the cluster's trust. Needed only if no other daemon shares identity-dir.
metaservers: []
# HOST:PORT of metrics, health and profiles; empty: none.
admin-listen: ""
# debug, info, warn or error.
log-level: warn
# Directory with the certificate of this machine, which "ashlar machine join" puts there. All daemons of a machine share it; empty: none.
identity-dir: /var/lib/ashlar/identity
