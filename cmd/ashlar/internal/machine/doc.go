// Package machine runs all daemons of one machine as child processes, from one configuration file.
//
//	machine.yaml ──► plan ──► supervisor ──► etcd, metaserver, chunkserver-N, gateway, console
//	                            │    └─ status socket ──► local commands
//	                            └─ report, once a second ──► active metaserver
//
// Rules:
//
//  1. The daemons start without a metaserver, etcd or another machine, and with a full system disk.
//  2. A daemon is restarted only if it has exited or its own configuration has changed.
//  3. An invalid file changes nothing. The last valid one stays in use, also after a restart.
//  4. No chunkserver, gateway or console starts before the machine has a certificate. Until then its metaserver and etcd
//     refuse other machines. The key "open" lifts this, except for the console.
//  5. Daemons stop in the order of stopOrder, each within stopMax. None outlives the supervisor.
//  6. The supervisor never touches a disk's directory, and no daemon waits for the log, because both can hang.
//  7. One supervisor runs for each directory. The machine of a removed certificate runs no daemons.
//
// The supervisor writes only below DIR/run:
//
//	NAME.yaml      the generated configuration of a daemon
//	machine.yaml   the last valid configuration
//	removed        the id of the machine, once it was removed from the cluster
//	status         the socket for Status
//
// The files:
//
//	config.go load.go validate.go save.go   machine.yaml
//	plan.go ports.go                        the daemons that a configuration asks for, and their addresses
//	command.go supervisor.go source.go      "ashlar machine run"; its loop; following the file
//	process.go output.go                    one daemon; its log and the reason for its exit
//	report.go etcd.go                       the connection to the cluster; the member of the built-in etcd
//	adopt.go user.go                        the configuration for daemons that were started by hand; dropping root
//	status.go                               the state for local commands, and the lock
package machine
