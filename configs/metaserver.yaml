# ashlar metaserver: keeps what there is in etcd; of several one is active. These are the defaults.

# Tells the metaserver from others, for people; empty: its advertised address.
name: ""
# HOST:PORT of the gRPC services.
listen: 127.0.0.1:7400
# HOST:PORT at which others reach it; empty: listen. Needed when listen is a wildcard.
advertise: ""
# Data directory, made if it is missing, one for each metaserver. It holds the term of the process, so that a metaserver that is started
# again after a kill need not wait for the term's end, the id of the cluster, and the newest copy of its records. Empty: none, and no
# copies of the records are made.
dir: /var/lib/ashlar/metaserver
# HOST:PORT or URL of each of etcd's members.
etcd:
  - 127.0.0.1:2379
# For an etcd with TLS of its own, https://HOST:PORT above: file with the authorities that sign its certificates (PEM); empty: those of the system.
etcd-ca: ""
# Files with the certificate that this metaserver shows to etcd, and its private key (PEM); empty: none.
etcd-cert: ""
etcd-key: ""
# For an etcd with users: the user of the metaservers, and a file with the password.
etcd-user: ""
etcd-password-file: ""
# The cluster's name in etcd: everything is below /ashlar/CLUSTER.
cluster: main
# How long the term of the active metaserver lives in etcd without being prolonged, whole seconds. A metaserver that is killed, and not started
# again on its dir, is replaced after that time.
lease: 5s
# File with the key that CHAP secrets are sealed with in etcd: 32 bytes or 64 hexadecimal digits, the same on every
# metaserver. Empty: CHAP secrets are refused.
seal-key-file: ""
# true: the metaserver may be active although the CHAP secrets in etcd were sealed with another key, which is lost. Their hosts are refused
# until they have new secrets.
accept-lost-secrets: false
# Copies of everything, each in a zone of its own; odd.
replicas: 3
# Copysets of a chunkserver of average capacity.
copysets-per-chunkserver: 100
# Copysets are made when no chunkserver has registered for this long.
copyset-settle: 3s
# A chunkserver or gateway that is silent for longer is down.
down-after: 5s
# The peers of a chunkserver that is down for longer are replaced on others; 0s: never.
recover-after: 10m0s
# Peers replaced at once in the cluster, and of them those that copy from or to one chunkserver.
operations: 8
operations-per-chunkserver: 2
# Move copysets to chunkservers that have fewer.
balance: true
# Least time between two moves of a leader for balance; 0s: leaders are not moved.
leader-moves: 2s
# For how long a deleted volume can come back (ashlar volume undelete); 0s: its space is free at once. The oldest ones go earlier when a disk is 85 %
# full.
trash-keep: 24h0m0s
# Capacity of the audit log in etcd, the same on every metaserver. Entries stay for 90 days. A caller whose entries take more than the free
# space cannot make changes, except for root on a metaserver.
audit-max-bytes: 268435456
# HOST:PORT of metrics, health and profiles; empty: none.
admin-listen: 127.0.0.1:7440
# debug, info, warn or error.
log-level: info
# Directory with the certificate of this machine, which "ashlar machine join" puts there. All daemons of a machine share it; empty: none.
identity-dir: /var/lib/ashlar/identity
