# ashlar metaserver stores cluster metadata in etcd. One metaserver is active; the others are standbys. The values below
# are the defaults.

# Display name of this metaserver. If empty, its advertised address is used.
name: ""
# HOST:PORT to listen on for gRPC calls.
listen: 127.0.0.1:7400
# HOST:PORT at which other daemons and clients reach this metaserver. If empty, the value of listen is used. Required if
# listen is a wildcard address.
advertise: ""
# Data directory, created if missing. Each metaserver needs its own. It holds the cluster id, the latest metadata backup
# and the current term, so that a metaserver that restarts after a crash does not have to wait for its lease to expire.
# If empty, there is no directory and no automatic metadata backups are made.
dir: /var/lib/ashlar/metaserver
# HOST:PORT or URL of every etcd member. Use https://HOST:PORT for an etcd with its own TLS certificates.
etcd:
  - 127.0.0.1:2379
# Whether etcd names a daemon of the built-in etcd that the cluster manages. The metaserver then finds the members by
# itself, even while that daemon is down. ashlar machine run sets it.
builtin-etcd: false
# PEM file with the certificate authorities that sign the certificates of an etcd reached over https://. If empty, the
# system's authorities are used.
etcd-ca: ""
# PEM file with the client certificate that this metaserver presents to etcd. Requires etcd-key. Empty means none.
etcd-cert: ""
# PEM file with the private key for etcd-cert, without a passphrase.
etcd-key: ""
# User name of the metaservers, for an etcd that has authentication enabled. Requires etcd-password-file.
etcd-user: ""
# File with the password of etcd-user, on one line.
etcd-password-file: ""
# Name of the cluster in etcd. All its keys are under /ashlar/CLUSTER.
cluster: main
# Duration of the active metaserver's etcd lease, in whole seconds from 2s to 60s. If it crashes and is not restarted
# with the same dir, a standby takes over after this time, or after a minute while etcd is slow.
lease: 5s
# File with the key that encrypts CHAP secrets, the secrets of repositories and the key of the certificate authority in
# etcd: 32 bytes or 64 hexadecimal digits. Must have the same content on every metaserver. Without a key, CHAP secrets
# and repositories are rejected. It may be a recovery key file. "ashlar cluster rotate-seal-key" does not change this
# file: it stores the new key in identity-dir.
seal-key-file: ""
# Whether the metaserver may become active although the CHAP secrets in etcd were encrypted with a different, lost seal
# key. The affected hosts are refused until they get new secrets. An alarm is raised while it is set.
accept-lost-secrets: false
# Whether callers on loopback may manage repositories, delete backups and recover a cluster without a certificate or
# token, while the cluster is mixed. "ashlar dev" sets it; leave it off in any other cluster. listen must be on loopback.
loopback-backup-admin: false
# Directory of "ashlar dev", which sets it, so that the status gives the advice for such a cluster. Leave it empty.
dev-dir: ""
# Replica count of a new pool: an odd number from 1 to 7. Each replica is in a different zone. To change the count of an
# existing pool, or to choose two, use ashlar pool set.
replicas: 3
# Whether a new pool that lacks the zones for this count starts with one replica, and gains the others by itself as zones
# are added. ashlar setup turns this on. ashlar pool set --replicas ends it for a pool.
grow-replicas: false
# Number of copysets on a chunkserver of average capacity, from 1 to 1000.
copysets-per-chunkserver: 100
# Duration to wait after the last new chunkserver has registered before creating copysets, up to 1h.
copyset-settle: 3s
# Duration without a heartbeat after which a chunkserver or gateway is considered down, from 1s to 1h.
down-after: 5s
# Duration for which a chunkserver has to be down before its replicas are rebuilt on other chunkservers. At least
# down-after, or 0s for never.
recover-after: 10m0s
# Maximum number of replicas that are rebuilt or moved concurrently in the cluster, from 1 to 1000. 0 is automatic:
# one for each chunkserver that is up, and at least 8.
operations: 0
# Maximum number of replicas that are copied concurrently from or to one chunkserver, from 1 to 100.
operations-per-chunkserver: 2
# Whether to rebalance by moving replicas from fuller disks to emptier ones.
balance: true
# Minimum duration between two raft leadership transfers that balance leaders across chunkservers. 0s disables leader
# balancing.
leader-moves: 2s
# Duration for which a deleted volume stays in the trash and can be restored with "ashlar volume undelete", up to 365
# days. The oldest volumes are purged earlier if a host's write would otherwise fail for lack of space. 0s frees the
# space immediately.
trash-keep: 24h0m0s
# Capacity of the audit log in etcd, in bytes. Must be the same on every metaserver. Entries are kept for 90 days. A
# caller whose entries take more than the remaining free space cannot make changes, except for root on a metaserver.
audit-max-bytes: 268435456
# How long an alarm has to be raised, or to be gone, before the channels of "ashlar cluster notify" are notified, from 1s
# to 1h.
notify-after: 30s
# HOST:PORT of the HTTP server for metrics, health checks and profiles. Empty disables it.
admin-listen: 127.0.0.1:7440
# Minimum level of log messages: debug, info, warn or error.
log-level: info
# Directory with this machine's certificate, written by "ashlar machine join" and shared by all daemons on the machine.
# If empty, the daemon has no certificate.
identity-dir: /var/lib/ashlar/identity
# Whether to admit other machines while this one has no certificate. Everybody who reaches the address in listen can then
# read and change all volumes.
open: false
