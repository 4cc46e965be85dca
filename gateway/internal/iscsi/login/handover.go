package login

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/gateway/internal/sessionstate"
)

// State returns r for a handover. It omits the sequence numbers, which the session has advanced since.
func (r *Result) State() *sessionstate.Login {
	p := &r.Params
	state := &sessionstate.Login{
		Discovery: r.Type == SessionDiscovery, Initiator: r.InitiatorName, Alias: r.InitiatorAlias, Target: r.TargetName,
		PortalGroupTag: uint32(r.PortalGroupTag), User: []byte(r.User), Isid: r.ISID[:], Tsih: uint32(r.TSIH),
		Cid: uint32(r.CID), Leading: r.Leading,
		Params: &sessionstate.Params{
			HeaderDigest: uint32(p.HeaderDigest), DataDigest: uint32(p.DataDigest), MaxConnections: uint32(p.MaxConnections),
			InitialR2T: p.InitialR2T, ImmediateData: p.ImmediateData,
			TargetSegmentLength: p.TargetMaxRecvDataSegmentLength, InitiatorSegmentLength: p.InitiatorMaxRecvDataSegmentLength,
			MaxBurstLength: p.MaxBurstLength, FirstBurstLength: p.FirstBurstLength,
			Time2Wait: uint32(p.DefaultTime2Wait), Time2Retain: uint32(p.DefaultTime2Retain),
			MaxOutstandingR2T: uint32(p.MaxOutstandingR2T), DataPduInOrder: p.DataPDUInOrder, DataSequenceInOrder: p.DataSequenceInOrder,
			ErrorRecoveryLevel: uint32(p.ErrorRecoveryLevel), TaskReporting: uint32(p.TaskReporting), ProtocolLevel: uint32(p.ISCSIProtocolLevel),
		},
	}
	if r.Proof.given {
		state.Proof = r.Proof.sum[:]
	}
	return state
}

// bounded is a number from a handover, and its valid range.
type bounded struct {
	name      string
	v, lo, hi uint32
}

// checkBounds returns an error for the first number that is out of range.
func checkBounds(all ...bounded) error {
	for _, b := range all {
		if b.v < b.lo || b.v > b.hi {
			return fmt.Errorf("%s is %d, must be %d to %d", b.name, b.v, b.lo, b.hi)
		}
	}
	return nil
}

// RestoreResult validates and returns the result of a login in another process.
func RestoreResult(state *sessionstate.Login) (*Result, error) {
	r := &Result{
		InitiatorName: state.GetInitiator(), InitiatorAlias: validAlias(state.GetAlias()), TargetName: state.GetTarget(),
		PortalGroupTag: uint16(state.GetPortalGroupTag()), User: string(state.GetUser()), TSIH: pdu.TSIH(state.GetTsih()),
		CID: pdu.CID(state.GetCid()), Leading: state.GetLeading(),
	}
	if state.GetDiscovery() {
		r.Type = SessionDiscovery
	}
	r.Proof.given = len(state.GetProof()) > 0
	switch {
	case r.InitiatorName == "" || r.TargetName == "" && r.Type == SessionNormal:
		return nil, errors.New("a login lacks the name of its initiator or target")
	case len(state.GetIsid()) != len(r.ISID), r.Proof.given && len(state.GetProof()) != len(r.Proof.sum):
		return nil, errors.New("a login has an ISID or a CHAP fingerprint of the wrong length")
	}
	copy(r.ISID[:], state.GetIsid())
	copy(r.Proof.sum[:], state.GetProof())
	err := checkBounds(
		bounded{"TargetPortalGroupTag", state.GetPortalGroupTag(), 0, math.MaxUint16},
		bounded{"TSIH", state.GetTsih(), 1, math.MaxUint16},
		bounded{"CID", state.GetCid(), 0, math.MaxUint16},
	)
	if err == nil {
		r.Params, err = restoreParams(state.GetParams())
	}
	if err != nil {
		return nil, err
	}
	return r, nil
}

func restoreParams(p *sessionstate.Params) (Params, error) {
	err := checkBounds(
		bounded{"HeaderDigest", p.GetHeaderDigest(), 0, uint32(DigestCRC32C)},
		bounded{"DataDigest", p.GetDataDigest(), 0, uint32(DigestCRC32C)},
		bounded{"MaxConnections", p.GetMaxConnections(), 1, math.MaxUint16},
		bounded{"the target's MaxRecvDataSegmentLength", p.GetTargetSegmentLength(), lengthMin, lengthMax},
		bounded{"the initiator's MaxRecvDataSegmentLength", p.GetInitiatorSegmentLength(), lengthMin, lengthMax},
		bounded{"MaxBurstLength", p.GetMaxBurstLength(), lengthMin, lengthMax},
		bounded{"FirstBurstLength", p.GetFirstBurstLength(), lengthMin, lengthMax},
		bounded{"DefaultTime2Wait", p.GetTime2Wait(), 0, math.MaxUint16},
		bounded{"DefaultTime2Retain", p.GetTime2Retain(), 0, math.MaxUint16},
		bounded{"MaxOutstandingR2T", p.GetMaxOutstandingR2T(), 1, math.MaxUint16},
		bounded{"ErrorRecoveryLevel", p.GetErrorRecoveryLevel(), 0, 0},
		bounded{"TaskReporting", p.GetTaskReporting(), 0, uint32(TaskReportingFastAbort)},
		bounded{"iSCSIProtocolLevel", p.GetProtocolLevel(), 0, math.MaxUint8},
	)
	return Params{
		HeaderDigest: Digest(p.GetHeaderDigest()), DataDigest: Digest(p.GetDataDigest()), MaxConnections: uint16(p.GetMaxConnections()),
		InitialR2T: p.GetInitialR2T(), ImmediateData: p.GetImmediateData(),
		TargetMaxRecvDataSegmentLength: p.GetTargetSegmentLength(), InitiatorMaxRecvDataSegmentLength: p.GetInitiatorSegmentLength(),
		MaxBurstLength: p.GetMaxBurstLength(), FirstBurstLength: p.GetFirstBurstLength(),
		DefaultTime2Wait: uint16(p.GetTime2Wait()), DefaultTime2Retain: uint16(p.GetTime2Retain()),
		MaxOutstandingR2T: uint16(p.GetMaxOutstandingR2T()), DataPDUInOrder: p.GetDataPduInOrder(), DataSequenceInOrder: p.GetDataSequenceInOrder(),
		TaskReporting: TaskReporting(p.GetTaskReporting()), ISCSIProtocolLevel: uint8(p.GetProtocolLevel()),
	}, err
}

// State returns the unfinished exchange for a handover, or nil if there is none.
func (x *Exchange) State() *sessionstate.TextExchange {
	if !x.active {
		return nil
	}
	whole := Exchange{out: &textWriter{buf: slices.Clone(x.out.buf)}}
	for _, t := range x.rest {
		whole.addTarget(t)
	}
	return &sessionstate.TextExchange{
		Itt: uint32(x.itt), Ttt: uint32(x.ttt), Request: slices.Clone(x.text.part), RequestPdus: uint32(x.text.parts),
		Keys: slices.Sorted(maps.Keys(x.keys.seen)), SegmentLength: x.keys.params.InitiatorMaxRecvDataSegmentLength,
		Response: whole.out.buf,
	}
}

// Restore continues in a new Exchange where another process stopped. segmentLength is the initiator's current
// MaxRecvDataSegmentLength, and state may be nil.
func (x *Exchange) Restore(state *sessionstate.TextExchange, segmentLength uint32) error {
	declared := state.GetSegmentLength()
	if declared == 0 {
		declared = segmentLength
	}
	err := checkBounds(
		bounded{"the current MaxRecvDataSegmentLength", segmentLength, lengthMin, lengthMax},
		bounded{"the declared MaxRecvDataSegmentLength", declared, lengthMin, lengthMax},
		bounded{"the number of Text Requests", state.GetRequestPdus(), 0, maxTextParts},
	)
	x.sendMax = int(segmentLength)
	if err != nil || state == nil {
		return err
	}
	x.begin(pdu.ITT(state.GetItt()))
	x.ttt = pdu.TTT(state.GetTtt())
	x.text = textReader{part: slices.Clone(state.GetRequest()), parts: int(state.GetRequestPdus())}
	x.keys.params.InitiatorMaxRecvDataSegmentLength = state.GetSegmentLength()
	for _, key := range state.GetKeys() {
		x.keys.seen[key] = true
	}
	x.out.buf = slices.Clone(state.GetResponse())
	return nil
}
