// Package schedule makes decisions and carries none out. From the records of copysets and the reports of chunkservers
// it derives orders, the steps of membership changes, new replacements and new copysets. It has no clock, no
// goroutine and no I/O; time comes as a value, chance as a seeded source.
//
//	records + reports ──► Advance  the record, brought up to date (a change is stored before its orders go out)
//	                  ──► Orders   the orders of one chunkserver
//	                  ──► Plan     replacements to begin: drain, recovery, balance
//	                  ──► Leaders  one leader to move
//	                  ──► Normal, Slowness.Check, Evacuate   slow disks, and the new leaders of their copysets
//	                  ──► Arrange  new copysets
//
// A replacement moves one member of a copyset from an old peer to a new one. Its step follows from the reports alone, so
// that a metaserver that has just become active goes on where the last one stopped:
//
//	create    the new peer's replica does not exist yet                       CreatePeer{join} to its chunkserver
//	learn     it is no member                                                 AddLearner to the leader
//	catch up  it is a learner and lacks entries                               nothing: the leader sends them
//	transfer  the old peer leads                                              TransferLeader to the leader
//	promote   it is a learner and has caught up                               joint Promote new, Remove old to the leader
//	done      it is a voter and the old peer is no member                     the old peer goes to Removed
//
// On the same chunkserver (a disk that lost a copyset, and no other zone is free) the old peer is removed first, because
// one chunkserver holds one replica of a copyset:
//
//	transfer → remove → clear (RemoveReplica) → create → learn → catch up → promote
//
// A replacement that can not go on is given up (planner.stuck): its learner is taken back, and another replacement may begin. One
// whose old peer has left is not, or the copyset would have one voter less for good: another new peer takes its place, when a
// chunkserver can have it. A new peer that votes is not taken back. A learner that no replacement brings is.
//
// A replica is removed only by name: RemoveReplica goes to peers that a finished change recorded as Removed, never to one
// that is merely unknown; and not before all voters know for good that it is gone (State.needs).
package schedule
