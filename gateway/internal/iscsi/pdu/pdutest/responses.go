package pdutest

import (
	"encoding/binary"
	"fmt"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
)

// ParseNOPIn parses a NOP-In.
func ParseNOPIn(h *pdu.Header, ahs, data []byte) (pdu.NOPIn, error) {
	if err := expect(h, pdu.OpNOPIn, ahs, data); err != nil {
		return pdu.NOPIn{}, err
	}
	return pdu.NOPIn{LUN: h.LUN(), ITT: h.ITT(), TTT: h.TTT(), TargetSNs: targetSNs(h), Data: data}, nil
}

// ParseSCSIResponse parses a SCSI Response.
func ParseSCSIResponse(h *pdu.Header, ahs, data []byte) (pdu.SCSIResponse, error) {
	if err := expect(h, pdu.OpSCSIResponse, ahs, data); err != nil {
		return pdu.SCSIResponse{}, err
	}
	p := pdu.SCSIResponse{
		Response:        pdu.Response(h[2]),
		Status:          h[3],
		StatusQualifier: u16(h, 8),
		ITT:             h.ITT(),
		SNACKTag:        u32(h, 20),
		TargetSNs:       targetSNs(h),
		ExpDataSN:       pdu.DataSN(u32(h, 36)),
		Data:            data,
	}
	var err error
	if p.BidiResidual, err = parseResidual(h[1]&flagBidiOverflow != 0, h[1]&flagBidiUnderflow != 0, u32(h, 40)); err != nil {
		return pdu.SCSIResponse{}, err
	}
	if p.Residual, err = parseResidual(h[1]&flagOverflow != 0, h[1]&flagUnderflow != 0, u32(h, 44)); err != nil {
		return pdu.SCSIResponse{}, err
	}
	return p, nil
}

// ParseSenseData splits a data segment in the format of AppendSenseData into the sense data and the rest. Both are
// part of data.
func ParseSenseData(data []byte) (sense, rest []byte, err error) {
	if len(data) == 0 {
		return nil, nil, nil
	}
	if len(data) < 2 {
		return nil, nil, invalidField("sense data of %d bytes", len(data))
	}
	n := int(binary.BigEndian.Uint16(data))
	if n > len(data)-2 {
		return nil, nil, invalidField("SenseLength %d in %d bytes", n, len(data))
	}
	return data[2 : 2+n : 2+n], data[2+n:], nil
}

// ParseTMFResponse parses a Task Management Function Response.
func ParseTMFResponse(h *pdu.Header, ahs, data []byte) (pdu.TMFResponse, error) {
	if err := expectNoData(h, pdu.OpTMFResponse, ahs, data); err != nil {
		return pdu.TMFResponse{}, err
	}
	return pdu.TMFResponse{Result: pdu.TMFResult(h[2]), AdditionalInfo: [3]byte(h[8:]), ITT: h.ITT(), TargetSNs: targetSNs(h)}, nil
}

// ParseLoginResponse parses a Login Response.
func ParseLoginResponse(h *pdu.Header, ahs, data []byte) (pdu.LoginResponse, error) {
	if err := expect(h, pdu.OpLoginResponse, ahs, data); err != nil {
		return pdu.LoginResponse{}, err
	}
	return pdu.LoginResponse{
		Transit:       h.Final(),
		Continue:      h[1]&flagContinue != 0,
		CSG:           pdu.LoginStage(h[1] >> shiftCSG & maskStage),
		NSG:           pdu.LoginStage(h[1] & maskStage),
		VersionMax:    h[2],
		VersionActive: h[3],
		ISID:          pdu.ISID(h[8:]),
		TSIH:          pdu.TSIH(u16(h, 14)),
		ITT:           h.ITT(),
		TargetSNs:     targetSNs(h),
		StatusClass:   h[36],
		StatusDetail:  h[37],
		Data:          data,
	}, nil
}

// ParseTextResponse parses a Text Response.
func ParseTextResponse(h *pdu.Header, ahs, data []byte) (pdu.TextResponse, error) {
	if err := expect(h, pdu.OpTextResponse, ahs, data); err != nil {
		return pdu.TextResponse{}, err
	}
	return pdu.TextResponse{
		Final: h.Final(), Continue: h[1]&flagContinue != 0, LUN: h.LUN(), ITT: h.ITT(), TTT: h.TTT(), TargetSNs: targetSNs(h), Data: data,
	}, nil
}

// ParseDataIn parses a Data-In.
func ParseDataIn(h *pdu.Header, ahs, data []byte) (pdu.DataIn, error) {
	if err := expect(h, pdu.OpDataIn, ahs, data); err != nil {
		return pdu.DataIn{}, err
	}
	p := pdu.DataIn{
		Final:        h.Final(),
		Acknowledge:  h[1]&flagAck != 0,
		HasStatus:    h[1]&flagStatus != 0,
		LUN:          h.LUN(),
		ITT:          h.ITT(),
		TTT:          h.TTT(),
		TargetSNs:    targetSNs(h),
		DataSN:       pdu.DataSN(u32(h, 36)),
		BufferOffset: u32(h, 40),
		Data:         data,
	}
	if !p.HasStatus {
		p.StatSN = 0
		return p, nil
	}
	if !p.Final {
		return pdu.DataIn{}, invalidField("Data-In with status and without F")
	}
	p.Status = h[3]
	var err error
	if p.Residual, err = parseResidual(h[1]&flagOverflow != 0, h[1]&flagUnderflow != 0, u32(h, 44)); err != nil {
		return pdu.DataIn{}, err
	}
	return p, nil
}

// ParseLogoutResponse parses a Logout Response.
func ParseLogoutResponse(h *pdu.Header, ahs, data []byte) (pdu.LogoutResponse, error) {
	if err := expectNoData(h, pdu.OpLogoutResponse, ahs, data); err != nil {
		return pdu.LogoutResponse{}, err
	}
	return pdu.LogoutResponse{
		Result: pdu.LogoutResult(h[2]), ITT: h.ITT(), TargetSNs: targetSNs(h), Time2Wait: u16(h, 40), Time2Retain: u16(h, 42),
	}, nil
}

// ParseR2T parses an R2T.
func ParseR2T(h *pdu.Header, ahs, data []byte) (pdu.R2T, error) {
	if err := expectNoData(h, pdu.OpR2T, ahs, data); err != nil {
		return pdu.R2T{}, err
	}
	p := pdu.R2T{
		LUN: h.LUN(), ITT: h.ITT(), TTT: h.TTT(), TargetSNs: targetSNs(h),
		R2TSN: pdu.R2TSN(u32(h, 36)), BufferOffset: u32(h, 40), DesiredDataTransferLength: u32(h, 44),
	}
	if p.TTT.IsReserved() || p.DesiredDataTransferLength == 0 {
		return pdu.R2T{}, invalidField("R2T with TTT %v for %d bytes", p.TTT, p.DesiredDataTransferLength)
	}
	return p, nil
}

// ParseAsyncMessage parses an Asynchronous Message.
func ParseAsyncMessage(h *pdu.Header, ahs, data []byte) (pdu.AsyncMessage, error) {
	if err := expect(h, pdu.OpAsyncMessage, ahs, data); err != nil {
		return pdu.AsyncMessage{}, err
	}
	return pdu.AsyncMessage{
		LUN: h.LUN(), TargetSNs: targetSNs(h), Event: pdu.AsyncEvent(h[36]), VCode: h[37],
		Param1: u16(h, 38), Param2: u16(h, 40), Param3: u16(h, 42), Data: data,
	}, nil
}

// ParseReject parses a Reject.
func ParseReject(h *pdu.Header, ahs, data []byte) (pdu.Reject, error) {
	if err := expect(h, pdu.OpReject, ahs, data); err != nil {
		return pdu.Reject{}, err
	}
	return pdu.Reject{Reason: pdu.RejectReason(h[2]), TargetSNs: targetSNs(h), DataSN: pdu.DataSN(u32(h, 36)), Data: data}, nil
}

func parseResidual(over, under bool, count uint32) (pdu.Residual, error) {
	switch {
	case over && under:
		return pdu.Residual{}, invalidField("residual overflow and underflow")
	case over:
		return pdu.Residual{Kind: pdu.ResidualOverflow, Count: count}, nil
	case under:
		return pdu.Residual{Kind: pdu.ResidualUnderflow, Count: count}, nil
	}
	return pdu.Residual{}, nil
}

// expect checks the opcode, that data has the length in the header, and that there is no AHS.
func expect(h *pdu.Header, op pdu.Opcode, ahs, data []byte) error {
	switch {
	case h.Opcode() != op:
		return &pdu.FormatError{Reason: pdu.RejectProtocolError, Detail: fmt.Sprintf("%v where %v was expected", h.Opcode(), op)}
	case len(data) != h.DataSegmentLen():
		return invalidField("%v: DataSegmentLength %d, got %d bytes", op, h.DataSegmentLen(), len(data))
	case len(ahs) != 0 || h.AHSLen() != 0:
		return invalidField("%v with an additional header segment", op)
	}
	return nil
}

// expectNoData is expect for PDUs that have no data segment.
func expectNoData(h *pdu.Header, op pdu.Opcode, ahs, data []byte) error {
	if err := expect(h, op, ahs, data); err != nil {
		return err
	}
	if len(data) != 0 {
		return invalidField("%v with a data segment of %d bytes", op, len(data))
	}
	return nil
}

func invalidField(format string, args ...any) error {
	return &pdu.FormatError{Reason: pdu.RejectInvalidPDUField, Detail: fmt.Sprintf(format, args...)}
}

func u16(h *pdu.Header, at int) uint16 { return binary.BigEndian.Uint16(h[at:]) }
func u32(h *pdu.Header, at int) uint32 { return binary.BigEndian.Uint32(h[at:]) }

func targetSNs(h *pdu.Header) pdu.TargetSNs {
	return pdu.TargetSNs{StatSN: pdu.StatSN(u32(h, 24)), ExpCmdSN: pdu.CmdSN(u32(h, 28)), MaxCmdSN: pdu.CmdSN(u32(h, 32))}
}
