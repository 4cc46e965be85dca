// Package daemon runs one daemon of a cluster as a process: it loads the configuration, sets up logging, and serves the
// HTTP endpoint for metrics and health. Roles lists the kinds of daemons.
//
// Later sources of configuration override earlier ones:
//
//	defaults ── FILE ── ASHLAR_KEY ── --key ──► text, as it was typed ──► the type of the field
//
// Each value is parsed from the text as typed: zone 1.10 is not the number 1.1, and 010 is not 8. The origin of each
// value is recorded, so that a later error can name it.
//
// A gateway's process replaces itself with the installed binary on SIGHUP; see handover.go.
//
// "ashlar machine run" and "ashlar dev --separate" start, probe and stop daemons as child processes; see child.go.
//
// The settings of the Go runtime and the kernel in tuning.go only save CPU time. A daemon behaves the same without them.
package daemon
