// Package auth stores the credentials by which a cluster authenticates callers: its certificate authority, its machines
// and their invitations, and its users with their tokens and passwords. Package metarpc checks each call against them.
//
//	trust/state          State: revision, access mode, authorities with their sealed keys, removed machines
//	machine/ID           Machine
//	invitation/SHA-256   invitation (machine token), until it expires
//	user/NAME            User, with the SHA-256 of the token
//	password/NAME        sealed hash of the user's password
//	diskkey/key          DiskKey: the sealed keys of the encrypted disks
//	restored/users       Restored: what the last restore did with the users, and which credentials it brought back
//	stranger/ADDRESS     the last call of an administrator without a certificate or token, in a mixed cluster
//
// Invariants:
//
//   - Tokens are never stored, only their SHA-256. Authority keys and password hashes are sealed (package seal).
//   - Each change of the State raises its revision, across all terms and restores (State.next, catchUp).
//   - An invitation admits one machine. A retried request gets another certificate for the same key.
//   - A machine's id is never reused. A machine that joins again gets a new id.
//   - A machine that takes the place of another one gets its chunkservers in the transaction that revokes the former
//     certificate (replaceMachine). No chunkserver is given up.
//   - An authority starts signing only when all machines trust it, and is dropped only when no machine uses it
//     (Rotation).
//   - A removal stays in the State as long as any authority that may have signed for the machine. It never expires by
//     time.
//   - A metaserver signs nothing while most machines disagree with its clock (Followers.clockDisputed). It renews
//     nothing until they confirm the clock: with a fresh certificate from the future it would consider all others
//     expired.
//   - Tokens are issued and expire by the time of most running machines (Clocks). An expiry is stored, so no clock undoes it.
//   - The State identifies each valid token and password, and machines keep it on disk. A restore therefore revives
//     none that the restoring machine knows to be revoked (Start), or that any disk does (revocations.go).
//   - A token that loses rights gets another id, so a restore does not return the rights either (user_change.go).
//   - The cluster's disk keys and the last saved recovery key file each open every encrypted disk (disk_key.go).
//   - After a long outage, no certificate is renewed until the State has a Grace for the other machines.
package auth
