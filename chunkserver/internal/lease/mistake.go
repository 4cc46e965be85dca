package lease

// Mistake is a deliberate violation of one of this package's rules, which a simulation injects to prove that it detects
// it. This requires the invariants build tag; in other builds Made is constant false.
type Mistake uint8

// The mistakes.
const (
	// TicksMadeUp: missed ticks are made up.
	TicksMadeUp Mistake = iota + 1
	// KeptInTransfer: a leader keeps its lease during a leadership transfer.
	KeptInTransfer
	// PromiseForgotten: a follower accepts late responses from other peers.
	PromiseForgotten
)
