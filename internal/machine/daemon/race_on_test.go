//go:build race

package daemon

// raceEnabled: the race detector takes memory of its own for each byte of the heap.
const raceEnabled = true
