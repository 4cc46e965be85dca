// Package pdu is the codec of the iSCSI protocol data units of RFC 7143 section 11, with the additions of RFC 7144.
// It imports only the standard library, does no I/O and keeps no state. It has the target's half: it parses requests
// and encodes responses. Package pdutest has the initiator's half, for tests.
//
// Every PDU is a basic header segment (BHS) of 48 bytes, followed by the parts that the BHS announces:
//
//	+---------------+------------------+---------------+---------------+----------+-------------+
//	| BHS, 48 bytes | AHS, 4n bytes    | header digest | data segment  | padding  | data digest |
//	|               | n=TotalAHSLength | 0 or 4 bytes  | 0..2^24-1     | 0..3     | 0 or 4      |
//	+---------------+------------------+---------------+---------------+----------+-------------+
//
// The BHS, big endian; fields marked * depend on the opcode:
//
//	byte  0          1                2      3      4               5 .. 7
//	     +----------+----------------+------+------+---------------+------------------+
//	   0 |.|I|opcode| F | *          | *    | *    | TotalAHSLength| DataSegmentLength|
//	     +----------+----------------+------+------+---------------+------------------+
//	   8 | LUN, or * (ISID and TSIH in login PDUs)                                    |
//	     +-----------------------------------------+----------------------------------+
//	  16 | ITT (Initiator Task Tag)                | *  (TTT, CID, referenced tag)    |
//	     +-----------------------------------------+----------------------------------+
//	  24 | CmdSN (to the target) or StatSN         | ExpStatSN or ExpCmdSN            |
//	     +-----------------------------------------+----------------------------------+
//	  32 | * or MaxCmdSN                           | *                                |
//	     +-----------------------------------------+----------------------------------+
//	  40 | *                                       | *                                |
//	     +-----------------------------------------+----------------------------------+
//
// Receiving has three steps, so that a peer alone cannot cause an allocation. Read 48 bytes into a Header. Layout
// returns the length of each following part, or refuses the PDU. Read those parts and pass them to the digest
// checks and to the ParseXxx of the opcode.
//
// Sending is split likewise. AppendHeader writes the BHS (and AHS), the data segment is sent from its own buffer,
// and AppendHeaderDigest and AppendTrailer make the parts around it.
//
// Byte slices in PDU structs are borrowed: ParseXxx keeps references into the ahs and data it was given, and they are
// valid exactly as long as those. No function here keeps a slice after it returned, except in the value it returns.
package pdu
