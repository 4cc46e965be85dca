// Package scrub periodically reads every block of a chunkserver, to find damage while other replicas still have a good
// copy.
//
// A pass visits the copysets, their chunks and their blocks in order, and verifies each block's checksum. Blocks that
// belong only to versions follow a copyset's chunks. A damaged block is replaced with another peer's copy. A block that
// no peer can repair is reported, and its repair is retried, for up to retryMax at a time, until the block is healthy or
// gone. Damage that requests and raft snapshots hit is treated likewise, without waiting for a pass (suspects.go). After
// each copyset that is led here, its replicas are compared (package digest). A pass starts every Config.Interval, and is
// paced to finish within paceNumerator/paceDenominator of it:
//
//	rate  = bytes left ÷ time left, between rateMin and Config.RateMax; RateMax for a requested pass
//	pause = bytes read ÷ rate, and yieldFactor times the read's duration after recent requests, unless
//	        the pass is late
//
// # State
//
// The small file SCRUB (magic "ashlarsc", version 1) holds State as JSON, so that a restart resumes the pass and keeps
// the findings. It is written every saveEvery, at the start and end of a pass, for each damaged block, after each
// retry, and on shutdown.
package scrub
