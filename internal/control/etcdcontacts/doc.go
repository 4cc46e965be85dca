// Package etcdcontacts recognizes a member of the built-in etcd that was restored to an earlier state, from a backup or a VM
// snapshot. Such a member has forgotten votes and log entries. With a member that has missed those entries, it would form a
// quorum that lacks committed changes.
//
// The raft log cannot reveal that, because the log of an idle cluster does not grow. So each member counts, for each other
// member, the rounds in which it has met it. Members send their counts with their states, and remember those of the others:
//
//	w's own counts           m1: 900  m2: 899
//	m2 remembers of w        m1: 899  m2: 899
//	w from last night has    m1: 120  m2: 120     m2 refuses it, and it stops
//
// The package has no clock and no I/O. The daemon and the simulator run the same Ledger.
//
// Invariants:
//
//  1. A member stores a count before it reports it. So nobody remembers more of it than it has, whenever the power fails.
//  2. A count rises only after a meeting with that partner, and only if the partner remembers no more than the member has. So a
//     restored member cannot catch up with what another one remembers, whether it runs alone, reboots, or meets a third.
//  3. What a member remembers never decreases, and is stored in the next round. It includes what the others remember.
//  4. No raft connection is opened between two members if one remembers more of the other than that has. Both ends check each
//     connection, because a snapshot with memory resumes a running process.
//  5. Only a member itself concludes that it was restored, from its current counts. A report may be late, so others only refuse
//     it. With 1, no honest member is ever set aside. The conclusion is stored, and final.
//  6. Two members that remember different pasts of a third are not connected either, unless they already are. One of them has
//     worked with a restored copy, so their logs may differ in committed entries. Only a recovery ends that.
//  7. A member of a release without counts is admitted, unless it has had counts and the feature level forbids a downgrade.
//
// A copy is thus recognized by each member that has been in contact with the original, or with a member that knew, for three
// rounds after the copy was made. No other member has any evidence.
package etcdcontacts
