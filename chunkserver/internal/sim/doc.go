// Package sim tests chunkservers by deterministic simulation: whole clusters run under faults, with simulated time,
// network and disks. A seed determines every choice, and reproduces a run exactly.
//
//	cluster   the simulated cluster: real chunkserver code, a metaserver, clients
//	nemesis   injects the faults
//	checker   checks the guarantees
//	sim       combines them into a run, with a deliberate bug if a test asks for one
//	loop      runs goroutines one at a time on simulated time
//	hosts     a separate simulation: hosts that share a volume through two gateways
//	setback   another one: the fencing numbers of the metaserver, while etcd is restored to earlier states
//
// With Options.Pair, the metaservers take their decisions from package takeover, as the real ones do. Only the evidence is their own.
//
// # Reproducing a failure
//
// A failing test prints the command. Any code change alters the run of a seed, so use the commit that failed.
//
//	SIM_SEED=1240 SIM_SEEDS=1 SIM_LOG=1 go test -tags invariants -run 'TestSim$' -v ./chunkserver/internal/sim
//
// SIM_SEED alone runs 500 seeds from that one on, or fewer with -short. "make soak" runs more.
//
// # Reading a trace
//
// SIM_LOG=1 prints the events with their simulated time in seconds. FOUND marks the violation, and is followed by the
// state of all peers.
//
//	 1.2697 client 4: [60 0] write 1 to 120+8: OK          called in step 60: value 1 to 8 sectors from 120 on
//	 9.0311 partition 4 of chunkserver 3                   a fault
//	11.3884 chunkserver 1 serves [6816 0] read 96+1 at 28  at the applied index 28
//	32.5221 FOUND at 32.5221s: the history of copyset 7 is not linearizable (112 operations)
//
// # Deliberate bugs
//
// Most bugs change how a chunkserver uses its disk, clock, network or clients. Those inside the lease, the applier,
// the state machine, the raft node and the block store are patches of the source text (patches_test.go),
// for which TestSimBugs builds a binary each.
// Each bug from ListedUnconfirmed on omits one rule of pools with two replicas (internal/control/takeover),
// mostly in the metaserver.
//
// Some bugs need rare situations, which the simulation creates on purpose:
//
//   - duel (nemesis/duel.go): a leader is replaced without noticing, and clients keep reading from it. LeaseUnchecked,
//     LeaseTooLong, ClockDrifts, NoQuarantine, TicksMadeUp, LeaseInTransfer and PromiseForgotten need this.
//   - PausedDuel (nemesis/pause.go): the leader's machine is paused with its clock, alone or with the readers' gateway.
//     LeaseInPause and TermUnchecked need this.
//   - Relapse (nemesis/nemesis.go): a member restarts right after a membership change, and reaches only the replaced member.
//     CommitForgotten needs this.
//   - Disturb (nemesis/changes.go): writes, slow syncs and failing links begin around the order for a membership change.
//     RemovedPeerVotes needs this.
//   - Absences and Interrupt (nemesis/catchup.go): followers miss scattered writes, and their raft snapshots are
//     interrupted. Some of the writes keep the checksum of their block (cluster/scatter.go). WriteUnrecorded,
//     EqualChecksumKept, KeptFreed, HaveTooNew, StagingTakenAsCurrent and StagingNotSynced need this.
//   - Race (nemesis/catchup.go): blocks move while a raft snapshot that keeps them is installed. KeptNotDurable and
//     MergeNotRepeated need this.
//   - Twins (cluster/plan.go): each sector that hosts write ends in its own CRC32C, so that their blocks have equal
//     checksums. ChecksumProves needs this.
//   - Ager (cluster/ager.go): bursts of short overwrites make defragmentation move blocks that snapshots and clones share.
//     Direct reads are in flight meanwhile. VersionsNotRelocated, FreedBeforeDurable, OverwrittenExchanged and ReadUnpinned
//     need this.
//   - starve (nemesis/pair.go): a sole voter commits writes right after a promotion, and the new voter gets none of
//     them. ListedUnconfirmed and OneVoterAsked need this.
//   - rival (nemesis/pair.go): after a restore of the metadata, the leader obeys the new metaserver, and the follower
//     the old one. ThirdVoterUnreported and RecordNotResumed need this.
//   - DisturbOrder (nemesis/pair.go): the metadata is restored while a chunkserver has accepted a takeover, but not
//     begun it. UnsettledListed needs this.
//   - depose (nemesis/pair.go): a duel in which the follower takes over. CampaignAtOnce needs this.
//
// # Adding a fault, a check or a deliberate bug
//
//   - A fault is a case in Nemesis.fault, which Nemesis.Heal must end. A disk fault is a cluster.DiskFault and a case
//     in Disks.Fault.
//   - A check is a method of Checker that Check calls after the last fault. A check at another moment is called from a
//     hook (cluster.Hooks, newSimulation). It reports violations with Cluster.Find.
//   - A deliberate bug is a constant in bugs.go and a case in the hook where it acts. TestSimBugs fails until some seed
//     finds it. Record that seed in sim_test.go.
package sim
