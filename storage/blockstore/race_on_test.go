//go:build race

package blockstore

// raceEnabled: the race detector makes the crash tests ten times slower, so there are fewer crashes. make test has them all.
const raceEnabled = true
