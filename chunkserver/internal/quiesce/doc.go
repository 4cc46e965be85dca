// Package quiesce decides when an idle raft group stops ticking, and when it wakes up.
//
//	leader   idle for QuietTicks ──► asks in its heartbeats ──► all members agree ──► quiesced: no ticks, messages or lease
//	                                        │        ▲                                    │
//	follower                                └► nothing in flight? ──► agrees, quiesces    └─► wakes: heartbeats to all
//
//	process  ── beat (incarnation) ──► process        replaces the heartbeats of all quiesced groups that they share
//
// Invariants:
//
//   - I1. A quiesced group has no lease. Its leader gives up the lease before it stops ticking. The first read wakes
//     it, and one round of heartbeats restores the lease.
//   - I2. A follower stays quiesced only while it hears from its leader's process, in the incarnation that made the
//     request. Silence or a new incarnation wakes it. A process takes a new incarnation when it starts, and when a
//     group that may have made a request stops. An incarnation thus vouches for every group that made a request: either
//     a live raft node leads the group, or a node in this process will campaign.
//   - I3. Any work wakes a group: a raft message, proposal, read, order or raft snapshot. A waking leader sends
//     heartbeats to all members. A follower that wakes without having heard from its leader calls it repeatedly until
//     it responds.
//   - I4. The lease can rely on ticks. A follower that agrees has just received a heartbeat, so its election timer is
//     at zero, or at one if a tick came in the same round, and stays there. Ticks are a full period apart. So when the
//     follower resumes ticking, the rest of its election timeout is at least as long as the lease assumes. Otherwise
//     its promise expires only after its leader's process has been silent for that long and nothing was acknowledged
//     meanwhile. The follower measures the silence in its own periods, which are never made up (Liveness.Tick). It then
//     forgets the leader and may vote and campaign immediately. No other wake-up makes it forget the leader, because
//     late responses from other peers do not reach raft (package lease).
//
// Lost, late or duplicated messages cost at most a wake-up. A leader keeps ticking until all members have agreed, and
// its next heartbeat wakes those that did. An agreement counts only if it echoes a stamp made after the request began.
//
// When a process is lost, all groups that it led wake up on the other members. Delay spreads their campaigns over an
// election timeout, so that of n groups about n/ElectionTicks campaign per tick. The peers of one group campaign in
// turn.
package quiesce
