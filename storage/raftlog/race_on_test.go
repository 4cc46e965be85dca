//go:build race

package raftlog

// raceEnabled reports whether the race detector is on.
const raceEnabled = true
