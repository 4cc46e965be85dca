// Package clusterview converts the state of the cluster at one moment into the messages of the API: volumes, snapshots,
// targets, chunkservers, copysets and gateways. It also builds the cluster status (status.go), which lists each problem with
// its cause and remedy (problems*.go), and decodes the reports in heartbeats (reports.go).
package clusterview
