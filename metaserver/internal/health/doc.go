// Package health judges the state of the cluster, and says what to do about it.
//
// Status raises the alarms (problems*.go), chooses their remedies (remedies*.go), adds notes, and groups the alarms into
// incidents (incidents*.go). Package storage/alarm has the alarms' texts and general remedies. SalvagePlan, Upgrade, Tasks,
// Pools and QuorumRemedy give the same remedies in other responses, so that no two responses contradict each other.
//
// Each of them takes a clusterview.View, and the interface facts lists what they ask of it. Beyond that, this package uses
// only types, constants and pure functions of clusterview, which never imports it.
package health
