// Package auth stores the credentials by which a cluster authenticates callers: its certificate authority, its machines and
// their invitations, and its users with their tokens and passwords. Package metarpc checks each call against them.
//
//	trust/state          State: revision, access, authorities with their sealed keys, removed machines
//	machine/ID           Machine
//	invitation/SHA-256   invitation of a machine, until its end
//	user/NAME            User, with the SHA-256 of the token
//	password/NAME        sealed hash of the user's password
//	restored/users       Restored: what the last restore did with the users
//	stranger/ADDRESS     the last call of an administrator without a certificate or token, in a mixed cluster
//
// Rules:
//
//  1. Secrets are not on record. Their SHA-256 is, and keys of authorities and password hashes are sealed (package seal).
//  2. Each change of the State raises its revision, over all terms and restores (State.next, catchUp).
//  3. An invitation gives one machine its certificate. A repeated request gets a certificate for the same key again.
//  4. The id of a machine is never given to another one. A machine that joins anew gets another id.
//  5. An authority signs only when all machines trust it, and ends only when no machine uses it (Rotation).
//  6. A removal stays in the State as long as an authority that may have signed for the machine. No clock ends it.
//  7. A metaserver signs nothing while most machines disagree with its clock (Followers.clockDisputed). It renews nothing
//     before they confirm the clock: with a fresh certificate from the future it would take all others for ended.
//  8. The State identifies each valid token and password, and machines keep it on disk. So a restore revives none that
//     the restoring machine knows to be revoked (Start).
//  9. No certificate is renewed after a long outage until the State has a Grace for the other machines.
package auth
