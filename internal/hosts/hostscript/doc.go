// Package hostscript writes what an administrator runs on a host to attach volumes with the host's own initiator. The
// command line and the console print it.
//
// Linux, Windows and ESXi get a script, whose fixed text is in scripts/. ForTarget gives it for all hosts and volumes of a
// target, and a Binding for one volume and one host. Both also give the options for QEMU.
//
// Names and secrets come from the cluster, so each is quoted for the shell that reads it.
package hostscript
