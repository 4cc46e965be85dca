package pdutest

import (
	"encoding/binary"
	"fmt"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// SNACKStatus is the type of a SNACK that asks for responses again, RFC 7143 section 11.16.1.
const SNACKStatus = 1

// SNACK asks for PDUs again or acknowledges data, RFC 7143 section 11.16. The target rejects it without parsing it.
type SNACK struct {
	Type              uint8
	LUN               pdu.LUN
	ITT               pdu.ITT
	TTT               pdu.TTT
	ExpStatSN         pdu.StatSN
	BegRun, RunLength uint32
}

// AppendHeader appends the header of any PDU, to which p points, for a data segment of dataLen bytes.
func AppendHeader(dst []byte, p any, dataLen int) []byte {
	var h header
	switch p := p.(type) {
	case interface{ AppendHeader([]byte, int) []byte }: // the responses and the SCSI Command, which the target encodes itself
		return p.AppendHeader(dst, dataLen)
	case *pdu.NOPOut:
		h.begin(pdu.OpNOPOut, p.Immediate, flagFinal)
		h.putTask(p.LUN, p.ITT, p.TTT)
		h.putSNs(p.InitiatorSNs)
	case *pdu.TMFRequest:
		h.begin(pdu.OpTMFRequest, p.Immediate, flagFinal|byte(p.Function)&maskFunction)
		h.putTask(p.LUN, p.ITT, pdu.TTT(p.ReferencedTaskTag))
		h.putSNs(p.InitiatorSNs)
		h.put32(32, uint32(p.RefCmdSN))
		h.put32(36, uint32(p.ExpDataSN))
	case *pdu.LoginRequest:
		stages := byte(p.CSG&maskStage)<<shiftCSG | byte(p.NSG&maskStage)
		h.begin(pdu.OpLoginRequest, true, bit(p.Transit, flagFinal)|bit(p.Continue, flagContinue)|stages)
		h[2], h[3] = p.VersionMax, p.VersionMin
		copy(h[8:], p.ISID[:])
		h.put16(14, uint16(p.TSIH))
		h.put32(16, uint32(p.ITT))
		h.put16(20, uint16(p.CID))
		h.putSNs(p.InitiatorSNs)
	case *pdu.TextRequest:
		h.begin(pdu.OpTextRequest, p.Immediate, bit(p.Final, flagFinal)|bit(p.Continue, flagContinue))
		h.putTask(p.LUN, p.ITT, p.TTT)
		h.putSNs(p.InitiatorSNs)
	case *pdu.DataOut:
		h.begin(pdu.OpDataOut, false, bit(p.Final, flagFinal))
		h.putTask(p.LUN, p.ITT, p.TTT)
		h.put32(28, uint32(p.ExpStatSN))
		h.put32(36, uint32(p.DataSN))
		h.put32(40, p.BufferOffset)
	case *pdu.LogoutRequest:
		h.begin(pdu.OpLogoutRequest, p.Immediate, flagFinal|byte(p.Reason)&maskFunction)
		h.put32(16, uint32(p.ITT))
		h.put16(20, uint16(p.CID))
		h.putSNs(p.InitiatorSNs)
	case *SNACK:
		h.begin(pdu.OpSNACK, false, flagFinal|p.Type&maskSNACKType)
		h.putTask(p.LUN, p.ITT, p.TTT)
		h.put32(28, uint32(p.ExpStatSN))
		h.put32(40, p.BegRun)
		h.put32(44, p.RunLength)
	default:
		panic(fmt.Sprintf("pdutest: %T is not a pointer to a PDU", p))
	}
	h[5], h[6], h[7] = byte(dataLen>>16), byte(dataLen>>8), byte(dataLen)
	return append(dst, h[:]...)
}

// header is a BHS that is being written.
type header pdu.Header

func (h *header) put16(at int, v uint16) { binary.BigEndian.PutUint16(h[at:], v) }
func (h *header) put32(at int, v uint32) { binary.BigEndian.PutUint32(h[at:], v) }

func (h *header) begin(op pdu.Opcode, immediate bool, flags byte) {
	h[0] = byte(op) | bit(immediate, flagImmediate)
	h[1] = flags
}

func (h *header) putTask(lun pdu.LUN, itt pdu.ITT, ttt pdu.TTT) {
	copy(h[8:], lun[:])
	h.put32(16, uint32(itt))
	h.put32(20, uint32(ttt))
}

func (h *header) putSNs(s pdu.InitiatorSNs) {
	h.put32(24, uint32(s.CmdSN))
	h.put32(28, uint32(s.ExpStatSN))
}

// bit returns mask if on, else 0.
func bit(on bool, mask byte) byte {
	if on {
		return mask
	}
	return 0
}
