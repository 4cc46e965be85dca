package pdu

// NOPOut is a ping from the initiator or its reply to a NOPIn, RFC 7143 section 11.18. If no reply is wanted, ITT is
// reserved and Immediate is set. TTT is reserved unless it replies to a NOPIn.
type NOPOut struct {
	Immediate bool
	LUN       LUN
	ITT       ITT
	TTT       TTT
	InitiatorSNs
	Data []byte // borrowed; ping data to be returned
}

// ParseNOPOut parses a NOP-Out. The result refers to data.
func ParseNOPOut(h *Header, ahs, data []byte) (NOPOut, error) {
	if err := h.expect(OpNOPOut, ahs, data); err != nil {
		return NOPOut{}, err
	}
	if h.ITT().IsReserved() && !h.Immediate() {
		return NOPOut{}, formatErrorf(RejectInvalidPDUField, "NOP-Out with the reserved tag and not immediate")
	}
	return NOPOut{h.Immediate(), h.LUN(), h.ITT(), h.TTT(), h.initiatorSNs(), data}, nil
}

// NOPIn is the target's reply to a NOPOut or its own ping, RFC 7143 section 11.19. In a reply, TTT is reserved. In a
// ping, ITT is reserved, and StatSN is the next one and is not advanced. A ping that requests a reply has a TTT and a
// valid LUN; otherwise TTT is reserved.
type NOPIn struct {
	LUN LUN
	ITT ITT
	TTT TTT
	TargetSNs
	Data []byte // borrowed; ping data returned
}

// AppendHeader appends the BHS for a data segment of dataLen bytes.
func (p *NOPIn) AppendHeader(dst []byte, dataLen int) []byte {
	dst, h := appendBHS(dst, OpNOPIn, flagFinal, dataLen)
	h.putTask(p.LUN, p.ITT, p.TTT)
	h.putTargetSNs(p.TargetSNs)
	return dst
}
