// Package machine runs all daemons of one machine as child processes, from one configuration file.
//
//	machine.yaml ──► plan ──► supervisor ──► etcd, metaserver, chunkserver-N, gateway, console, worker
//	                            │    └─ status socket ──► local commands
//	                            └─ report, once a second ──► active metaserver
//
// Rules:
//
//  1. The daemons start without a metaserver, etcd or another machine, and with a full system disk.
//  2. A daemon is restarted only if it has exited or its own configuration has changed, or by an upgrade.
//  3. An invalid file changes nothing. The last valid one stays in use, also after a restart.
//  4. No chunkserver, gateway, worker or console starts before the machine has a certificate. Until then its metaserver and etcd
//     refuse other machines. The key "open" lifts this, except for the console.
//  5. Daemons stop in the order of stopOrder, each within stopMax. None outlives the supervisor.
//  6. The supervisor never touches a disk's directory, and no daemon waits for the log, because both can hang.
//  7. One supervisor runs for each directory. The machine of a removed certificate runs no daemons.
//  8. A new binary changes nothing until an order asks for it. The supervisor re-executes itself only into a binary that
//     has accepted its state and configuration. That keeps the daemons, their output, the lock and the status socket.
//  9. An upgrade stops one daemon at a time, and the next only when that one is ready again. It hands the gateway over.
//  10. An accepted order needs no metaserver. An order to stop never applies to a later start of the supervisor.
//  11. A port that is in use does not stop the worker, and the worker never takes a port of another daemon in the file.
//  12. A supervisor starts no daemon, and reports nothing, before the machine has its address. A copy of a machine whose original
//     has been seen never does.
//
// The supervisor writes only below DIR/run:
//
//	NAME.yaml      the generated configuration of a daemon
//	machine.yaml   the last valid configuration
//	address        the address at which the daemons have last been started
//	copy           the id of the machine, once this one is known to be a copy of it
//	removed        the id of the machine, once it was removed from the cluster
//	stop-orders    the ids of the last orders to stop
//	status         the socket for local commands
//
// The files:
//
//	config.go load.go validate.go save.go   machine.yaml
//	plan.go ports.go                        the daemons that a configuration asks for, and their addresses
//	command.go supervisor.go source.go      "ashlar machine run"; its loop; following the file
//	process.go output.go tail.go            one daemon; its log and the reason for its exit; its recent log
//	order.go upgrade.go                     orders, and the one to stop; the one to upgrade
//	installed.go exec.go                    the installed binary; re-executing into it
//	report.go etcd.go                       the connection to the cluster; the member of the built-in etcd
//	space.go meter.go                       the system disks' space; the use of CPU, memory and network
//	copy.go                                 recognizing a cloned system disk
//	files.go                                a daemon's files for "ashlar cluster report"
//	adopt.go user.go                        the configuration for daemons that were started by hand; dropping root
//	agent.go                                starting the disk agent on a machine without systemd
//	status.go socket.go                     the state for local commands, and the lock; their requests
package machine
