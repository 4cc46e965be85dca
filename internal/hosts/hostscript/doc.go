// Package hostscript writes what an administrator runs on a host to attach volumes with the host's own initiator. The
// command line and the console print it.
//
// A Binding gives the commands that attach one volume on Linux, Windows, ESXi or QEMU. ForTarget gives a script that
// attaches all volumes of a target on Linux, Windows or ESXi; the fixed texts of the scripts are in scripts/.
//
// Names and secrets come from the cluster, so each is quoted for the shell that reads it.
package hostscript
