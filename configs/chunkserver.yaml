# ashlar chunkserver stores the data of one disk. The values below are the defaults.

# Data directory, on the disk that this chunkserver manages.
dir: /var/lib/ashlar/chunkserver
# HOST:PORT to listen on for gateways, metaservers and other chunkservers.
listen: 127.0.0.1:7500
# HOST:PORT at which other daemons reach this chunkserver. If empty, the value of listen is used. Required if listen is
# a wildcard address (0.0.0.0, [::] or no host).
advertise: ""
# HOST:PORT of the metaservers. On a machine with a certificate one is enough: the others are learned, and stored in
# identity-dir.
metaservers:
  - 127.0.0.1:7400
# Pool that this chunkserver belongs to. All replicas of a copyset are in one pool.
pool: default
# Zone (failure domain) of this chunkserver. The replicas of a copyset are in different zones.
zone: zone-1
# Name of the server that this chunkserver runs on, within its zone.
server: server-1
# Maximum space for data, in bytes. 0 means the whole file system.
capacity-bytes: 0
# Free space that is reserved for the raft log and the index and not used for data, in bytes.
reserve-bytes: 1073741824
# Duration of one raft tick, from 1ms to 10s. Must be the same on all chunkservers.
tick: 100ms
# Raft election timeout, in ticks, from 3 to 1000. A follower without a leader starts an election after one to two times
# this timeout. Must be the same on all chunkservers.
election-ticks: 8
# Duration without reads or writes after which a copyset is quiesced. A quiesced copyset stops its timers, and its next
# read waits for one network round trip. 0s disables quiescing.
quiet-after: 10s
# How a leader makes sure that it has not been replaced when it serves a read. quorum asks the other replicas, which takes
# one network round trip. lease relies on the clock, and can return old data if a hypervisor pauses or migrates the
# machine. auto is lease on an x86 machine whose CPU reports no hypervisor, and quorum on any other.
read-check: auto
# Maximum duration between checkpoints, which limits how much of the raft log a restart has to replay. At least 10ms.
checkpoint-every: 30s
# Maximum amount of raft log that a restart has to replay, in bytes. At least 256 MiB.
log-bytes: 1073741824
# Length up to which the raft log may grow while a replica is absent or slow, in bytes. The replica then gets only the
# writes that it has missed, instead of a raft snapshot. The space is given back before hosts need it. A restart reads the
# whole log, and each GiB takes about 16 MiB of memory. With 0, only a short tail is retained.
retain-log-bytes: 17179869184
# Size of the cache for extent maps, which locate data on the disk, in bytes. Maps that are not cached are read from the
# index. At least 1 MiB. With 0, the size follows the disk's capacity and the machine's memory per disk.
map-cache-bytes: 0
# Size of the block cache of the index, in bytes. At least 1 MiB. With 0, the size follows the disk's capacity and the
# machine's memory per disk.
index-cache-bytes: 0
# Number of concurrent reads below 64 KiB, from 1 to 4096. Larger reads have as many workers of their own, and about
# 256 KiB in flight per worker. Most reads of up to 32 KiB need no worker, unless they wait for a hard disk.
readers: 16
# Scrubbing reads and verifies every block in the background.
scrub:
  # Duration within which the scrub verifies every block, from 1m to 366 days. With 0s it runs only on request.
  interval: 168h0m0s
  # Maximum read rate of the scrub, in bytes per second. At least 64 KiB.
  rate-max-bytes: 67108864
# Defragmentation keeps overwritten data in large extents. Under load it takes a tenth of the time.
compaction:
  # Maximum rate at which defragmentation reads and writes, in bytes per second. At least 64 KiB, or 0 to disable it.
  rate-max-bytes: 67108864
# Raft snapshots copy replicas to other chunkservers, for a rebuild or a rebalance. They are throttled when they
# increase the latency of hosts.
images:
  # Rate below which the copying of a replica (rebuild or rebalance) is never throttled, in bytes per second for each
  # replica. It is four times as high if the copyset is missing a replica or has fewer than three. At least 64 KiB.
  rate-min-bytes: 8388608
# HOST:PORT of the HTTP server for metrics, health checks and profiles. Empty disables it.
admin-listen: 127.0.0.1:7450
# Minimum level of log messages: debug, info, warn or error.
log-level: info
# Directory with this machine's certificate, written by "ashlar machine join" and shared by all daemons on the machine.
# The chunkserver also remembers there where its disk is mounted. If empty, the daemon has no certificate, and takes a
# disk that is not mounted for a new one.
identity-dir: /var/lib/ashlar/identity
# Whether to admit other machines while this one has no certificate. Everybody who reaches the address in listen can then
# read and change all volumes.
open: false
