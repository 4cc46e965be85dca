// Package throttle enforces this gateway's share of a volume's limit. It has no goroutine, and takes its time from a
// Clock.
//
//	Request ── Submit ──► Flow (one per session): small ─┐
//	Request ── Submit ──►                         large ─┼─► fair queue ─► two buckets ─► Request.Wake
//	Request ── Count ─────────────── never waits ────────┴───────────────►   (Limiter)
//
//	bucket.go   a token bucket, its debt and its share
//	limiter.go  the two buckets of a volume, their settings and their usage
//	flow.go     the fair queue, and how many requests a session may send
//	request.go  what one command needs from one or more volumes
//
// Invariants:
//
//  1. The tokens that waiting requests take in any period are at most a bucket's capacity, plus its rate times the
//     period, plus one piece. A request pays in pieces, so it may be larger than the bucket.
//  2. A request waits only while a bucket is empty, and an alarm is then set.
//  3. Queues with waiting requests get equal parts of the limit, to within one piece each.
//  4. Requests that do not wait leave at least half of the rate to those that do.
//
// A Limiter's mutex is a leaf: only the Clock is called while it is held.
package throttle
