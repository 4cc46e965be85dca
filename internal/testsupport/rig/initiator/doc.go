// Package initiator is a small iSCSI initiator for the project's tests and benchmarks.
//
// It shares no code with the target, so that a codec bug cannot cancel itself out. It encodes and decodes PDUs
// directly from RFC 7143 section 11, with constant offsets into the 48-byte header.
//
//	byte 0     opcode, bit 6 = immediate delivery      bytes 16-19  initiator task tag (ITT)
//	byte 1     flags of the opcode, bit 7 = F          bytes 20-47  by opcode: tags, CmdSN or StatSN,
//	byte 4     TotalAHSLength, in words                             windows, offsets, or the CDB
//	bytes 5-7  DataSegmentLength                       then         data, padded to 4 bytes
//
// A Session is one connection at error recovery level 0. Any number of goroutines may have commands in flight, within
// the target's CmdSN window. It supports immediate and unsolicited data, R2T and NOP, but no digests or
// authentication: the tests with open-iscsi and libiscsi cover those. When the connection closes, every command in
// flight fails with an error that wraps ErrClosed, and may or may not have taken effect.
package initiator
