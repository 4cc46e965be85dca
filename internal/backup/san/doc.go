// Package san reads the LUNs of another iSCSI SAN, as the sources of fills.
//
//	client.go       Client, and the ISIDs of its logins
//	login.go        logins, redirects and discovery
//	command.go      the only SCSI commands that the package sends
//	unit.go         what a LUN says about itself
//	reservation.go  persistent reservations
//	pool.go         the logins that the sources at one target share
//	source.go       Source
//	extents.go      the data ranges of a thin LUN
//	server.go       the service San: scan, reserve and release
//
// Invariants:
//
//  1. No command changes a LUN's data. Only command.go builds commands, and it takes no operation code from a caller.
//  2. A login reads a LUN only after it has checked the identity, the size and the reservation. It checks them again after a
//     unit attention or a reservation conflict. Not every SAN reports that a LUN was replaced, so a read counts only if the
//     reservation is still there afterwards, or the identity if no reservation is wanted.
//  3. While a wanted reservation is missing, only the fingerprint is read. The SAN may have restarted with other data behind the
//     same identity, or a host may have written.
//  4. A block is a hole only if the LUN reports it as deallocated, in a consistent list, and says that such blocks read as
//     zeroes. Anything else is data.
//  5. The key or reservation of another initiator is never removed.
//  6. The sources at one target share four logins, of which reads in the background use at most three. The service has at most
//     eight more. Data goes directly into the caller's buffer.
//  7. No error contains a secret, or anything computed from one.
package san
