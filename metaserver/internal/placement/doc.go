// Package placement decides where data goes: which chunkservers form a copyset, which copysets hold the chunks of a volume,
// where a replica is rebuilt or moved, and which replica leads. It only decides; packages topology and catalog store and carry
// out the decisions.
//
// The package has no clock, no goroutine and no I/O. Time is passed as a value. Randomness comes from a seeded source.
//
//	volume_chunks.go   PlaceChunks        the copysets for the chunks of a new or resized volume
//	oversized.go       Oversized          the copysets that are too large to balance, and the volumes to move out of them
//	new_copysets.go    PlanCopysets       the chunkservers of new copysets
//	violations.go      Violations         the copysets that break a rule of their pool, and what blocks each repair
//	replacements.go    PlanReplacements   the operations to start or abort, and their destinations
//	balance.go         Rebalancing        the moves that even out utilization; balance_counts.go: numbers of copysets
//	loads.go           loads              what each disk holds once the running operations are done
//	orders.go          Step, Orders       the next step of a replacement, and the orders of one chunkserver
//	advance.go         Advance            the record of a copyset after the latest reports
//	pair.go            Classify           whether a copyset is ordinary, a pair of two replicas, or diverged; the plans for pairs
//	stall.go           Advancement        how long an operation has made no progress
//	leaders.go         BalanceLeaders     one leader to move
//	slow_disks.go      EvacuateLeaders    slow disks, and new leaders for their copysets
//	links.go           Links              network faults, and the chunkservers that leaders should avoid
//	digests.go         compareDigests     replicas that differ from the majority
//	trash.go           DueForPurge        deleted volumes to purge: expired ones, and the oldest when space is short
//	usable.go          UsableSpace        what hosts can still write; usable_forecast.go estimates for how long
//	healing.go         HealingSpace       how much a pool may hold, and still heal after the loss of a machine
//	recover_map.go     RecoverMap         the chunk map of a volume after a metadata restore
//
// The inputs are the stored records of copysets and the reports of chunkservers (state.go). A changed record must be stored
// before the orders that follow from it are sent.
package placement
