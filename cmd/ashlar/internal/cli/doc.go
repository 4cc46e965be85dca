// Package cli has the administrator's commands for volumes, targets and sessions. Its siblings have the others: snapshot for
// snapshots, nodes for the cluster itself, access for users and machines. Package verb is the frame of all.
package cli
