# ashlar machine run runs all daemons of one machine from this file, /etc/ashlar/machine.yaml. "ashlar setup" writes it.
# The values below are the defaults, except for name, zone, address and disks, which are examples.

# Name of the machine, and of its metaserver, gateway and worker. Required. Hosts see a gateway with another name as a
# new path.
name: m1
# Zone (failure domain) of the machine's disks. Required. The replicas of a copyset are in different zones.
zone: m1
# IP address of the machine for traffic within the cluster. Required. To change it, use "ashlar setup --address".
address: 10.0.0.1
# HOST:PORT addresses that hosts connect to. If empty, the gateway listens on port 3260 of address.
portals: []
# Daemons to run: metaserver, chunkserver, gateway and worker. A machine with the role metaserver also runs a worker and
# a console, and can run a member of the built-in etcd. The machine's certificate must have these roles.
roles: [metaserver, chunkserver, gateway]
# Directory for the data of the metaserver, etcd and the console, and for the generated configuration files.
dir: /var/lib/ashlar
# Directory with the machine's certificate and the addresses of the cluster.
identity-dir: /var/lib/ashlar/identity
# HOST:PORT or URL of every member of an external etcd. If empty, the cluster uses the built-in etcd.
etcd: []
# Whether the daemons start and accept other machines although this machine has no certificate. "ashlar setup --adopt"
# sets it in a cluster that was never closed.
open: false
# Whether to run the single etcd member of an adopted cluster that was started with "ashlar etcd". Its settings are in
# overrides.etcd, and the key etcd has its address.
standalone-etcd: false
# One entry for each disk, with its own chunkserver. Use "ashlar disk add" and "ashlar disk remove" to
# change the list. An entry has the keys number (1 to 100; disk N uses the ports 7500+N-1 and 7600+N-1), dir (the data
# directory), pool (default if empty) and overrides (keys for this chunkserver only).
disks:
  - number: 1
    dir: /srv/d1
# Keys that replace those in the generated configuration, in the sections etcd, metaserver, chunkserver, gateway and
# worker. The section console has the keys listen, tls-cert and tls-key.
# Example: {chunkserver: {scrub: {interval: 14d}}, gateway: {announce: false}}
overrides: {}
