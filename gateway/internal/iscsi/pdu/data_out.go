package pdu

// DataOut carries data from the initiator, RFC 7143 section 11.7: unsolicited if TTT is reserved, else for the R2T of
// that tag.
type DataOut struct {
	Final        bool // end of the sequence
	LUN          LUN  // valid iff TTT is not reserved
	ITT          ITT
	TTT          TTT
	ExpStatSN    StatSN
	DataSN       DataSN
	BufferOffset uint32 // of the data, from the start of the write, in bytes
	Data         []byte // borrowed
}

// ParseDataOut parses a Data-Out. The result refers to data.
func ParseDataOut(h *Header, ahs, data []byte) (DataOut, error) {
	if err := h.expect(OpDataOut, ahs, data); err != nil {
		return DataOut{}, err
	}
	if err := h.expectITT(); err != nil {
		return DataOut{}, err
	}
	return DataOut{
		h.Final(), h.LUN(), h.ITT(), h.TTT(), h.ExpStatSN(), DataSN(h.u32(36)), h.u32(40), data,
	}, nil
}
