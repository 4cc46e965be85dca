// Package dev implements "ashlar dev", which runs a whole cluster on one machine and exports a volume.
//
// It writes a configuration file for each daemon (plan.go), checks open files, free space and ports (preflight.go),
// starts the daemons in order (run.go), and then creates the volume and its target (setup.go). The daemons run inside
// this process (inprocess.go) or, with --separate, as processes of their own (separate.go, process.go). With the same
// directory, the cluster comes back with its data.
//
// Invariant: when the command returns, none of the cluster's daemons is running.
package dev
