// Package clusterview converts the state of the cluster at one moment into the messages of the API: volumes, snapshots,
// targets, machines, chunkservers, copysets and gateways. It also decodes the reports in heartbeats (reports.go).
//
// A View describes the cluster. Package health judges it, and has all alarms and their remedies.
package clusterview
