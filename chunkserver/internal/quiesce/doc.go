// Package quiesce decides when an idle raft group stops its clock, and when it starts again.
//
//	leader   idle for QuietTicks ──► asks with its heartbeats ──► all members agree ──► quiet: no tick, no message, no lease
//	                                        │        ▲                                    │
//	follower                                └► nothing in flight? ──► agrees, quiet       └─► wakes: heartbeats to all
//
//	process  ── beat (incarnation) ──► process        in place of the heartbeats of all the quiet groups that they share
//
// Invariants:
//
//   - I1. A quiet group has no lease. Its leader takes the lease away before it stops, and the first read wakes it: one round
//     of heartbeats brings the lease back.
//   - I2. A follower is quiet only while it hears its leader's process, in the incarnation that asked. Silence and another
//     incarnation wake it. A process begins another incarnation when it starts, and when a group stops that may have asked. So
//     an incarnation vouches for each group that asked: a live raft node leads the group, or one here will campaign.
//   - I3. All work wakes a group: any message of raft, proposal, read, order, image. A leader that wakes sends heartbeats to all;
//     a follower that wakes without having heard its leader calls it, again and again until it answers.
//   - I4. The lease can rely on ticks. A follower that agrees has just taken a heartbeat, so its election clock stands at zero,
//     or at one if a tick came in the same round, and stays there. Ticks are a whole tick apart. So when the follower ticks
//     again, the rest of its election timeout is at least as long as the lease assumes. Otherwise its promise ends only when its
//     leader's process is silent for that long, and nothing was answered meanwhile. The follower counts the silence in periods
//     of its own that are never made up (Pulse.Tick). Then it forgets the leader and may vote and campaign at once. No other
//     wake-up makes it forget the leader: late answers of other peers do not reach raft (package lease).
//
// Messages that are lost, late or repeated cost a wake-up and nothing else. A leader that has not heard all agree goes
// on ticking, and its next heartbeat wakes the followers that did. An agreement counts only for a stamp that was made
// since the leader asked.
//
// A lost process wakes all groups that it led on the two others, and these do not campaign at once. Delay spreads them
// over an election timeout: of n groups about n/ElectionTicks campaign in a tick. The peers of one group campaign one
// after the other.
package quiesce
