package pdu

const (
	flagAck    = 0x40 // A
	flagStatus = 0x01 // S
)

// DataIn carries data to the initiator, RFC 7143 section 11.7. The last one of a command may carry its status too, if
// that is a good one.
type DataIn struct {
	Final bool // end of a sequence; set if HasStatus
	// Acknowledge asks for a DataACK SNACK; only at ErrorRecoveryLevel > 0. TTT and LUN are then valid.
	Acknowledge bool
	// HasStatus (S) is set if Status, Residual and StatSN are valid.
	HasStatus bool
	Status    uint8 // SCSI status
	LUN       LUN   // valid iff TTT is not reserved
	ITT       ITT
	TTT       TTT // reserved unless Acknowledge
	TargetSNs
	DataSN       DataSN
	BufferOffset uint32 // of the data, from the start of the read, in bytes
	Residual     Residual
	Data         []byte // borrowed
}

// AppendHeader appends the BHS for a data segment of dataLen bytes. Status and Residual are written only if
// HasStatus, which implies Final.
func (p *DataIn) AppendHeader(dst []byte, dataLen int) []byte {
	flags := bit(p.Final || p.HasStatus, flagFinal) | bit(p.Acknowledge, flagAck)
	if p.HasStatus {
		flags |= flagStatus | p.Residual.flags(flagOverflow, flagUnderflow)
	}
	dst, h := appendBHS(dst, OpDataIn, flags, dataLen)
	h.putTask(p.LUN, p.ITT, p.TTT)
	h.putTargetSNs(p.TargetSNs)
	h.put32(36, uint32(p.DataSN))
	h.put32(40, p.BufferOffset)
	if p.HasStatus {
		h[3] = p.Status
		h.put32(44, p.Residual.Count)
	} else {
		h.put32(24, 0)
	}
	return dst
}
