package pdu

// R2T asks the initiator for a part of a write, RFC 7143 section 11.8. StatSN is the next one and is not advanced.
type R2T struct {
	LUN LUN
	ITT ITT
	TTT TTT // never reserved
	TargetSNs
	R2TSN        R2TSN
	BufferOffset uint32 // from the start of the write, in bytes
	// DesiredDataTransferLength is 1 to MaxBurstLength bytes.
	DesiredDataTransferLength uint32
}

// AppendHeader appends the BHS; dataLen must be 0.
func (p *R2T) AppendHeader(dst []byte, dataLen int) []byte {
	dst, h := appendBHS(dst, OpR2T, flagFinal, mustBeZero(dataLen))
	h.putTask(p.LUN, p.ITT, p.TTT)
	h.putTargetSNs(p.TargetSNs)
	h.put32(36, uint32(p.R2TSN))
	h.put32(40, p.BufferOffset)
	h.put32(44, p.DesiredDataTransferLength)
	return dst
}
