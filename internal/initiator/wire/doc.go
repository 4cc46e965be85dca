// Package wire is an iSCSI initiator that sends any PDU, valid or not, over a real socket. "ashlar selftest" uses it,
// and so do the reader of other SANs (internal/backup/san) and the protocol checks of the tests
// (internal/testsupport/rig/initiator/checks).
//
// The package shares no code with the target, so an error in one codec is not hidden by the same error in the other.
// A PDU is its 48-byte basic header segment with accessors by byte offset (RFC 7143 section 11.2.1), its additional
// header segments and its data. The package does not check their content.
//
//	pdu.go      PDU and one constructor for each PDU of an initiator
//	conn.go     Conn: frames on a socket, with padding and CRC32C digests
//	text.go     key=value text
//	chap.go     CHAP responses
//	host.go     Host: a Conn with sequence numbers; login step by step or in one call
//	command.go  Host.Do: a SCSI command with all its data
//	sense.go    sense data
//
// A Host belongs to one goroutine. Conn.Timeout applies to every wait.
package wire
