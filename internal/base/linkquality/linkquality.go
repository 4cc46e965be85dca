// Package linkquality has the ratings of the network between two daemons. Package stream measures them.
package linkquality

import "time"

// Level says how well the network carries the streams to a chunkserver. A higher value is worse.
type Level uint8

// The levels.
const (
	// Good means that a stream is established, and that none was late within RecoveryTime.
	Good Level = iota
	// Recovering means that a stream was late within RecoveryTime, or has just ended.
	Recovering
	// Late means that one direction of a stream has made no progress for a second. A link that is merely full is not late.
	Late
	// Down means that there has been no stream for a second.
	Down
)

// RecoveryTime is how long a link must work before it is Good again, so that one that flaps never is.
const RecoveryTime = 30 * time.Second
