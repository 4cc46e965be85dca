package login

import (
	"errors"
	"slices"

	"github.com/ashlar-storage/ashlar/gateway/internal/iscsi/pdu"
	"github.com/ashlar-storage/ashlar/storage/iscsiname"
)

// valueAll is the value of SendTargets that asks for all targets.
const valueAll = "All"

// TargetRecord is one target in a SendTargets response.
type TargetRecord struct {
	Name string
	// Addresses are in the form of TargetAddress, with the portal group tag: "10.0.0.1:3260,1".
	Addresses []string
	// Auth is the authentication that the target requires.
	Auth Auth
}

// TargetLister lists the targets that an initiator may see. It must not block.
type TargetLister interface {
	// Targets returns the named target, or all targets if name is empty, omitting those that initiator may not see.
	Targets(initiator, name string) []TargetRecord
}

// Exchange handles the text negotiation of one connection in full feature phase (RFC 7143 sections 6.4 and 11.10), one
// exchange at a time. It is not safe for concurrent use.
type Exchange struct {
	lister    TargetLister
	kind      SessionType
	initiator string
	target    string
	proof     Proof
	sendMax   int // the initiator's MaxRecvDataSegmentLength

	active bool
	itt    pdu.ITT
	ttt    pdu.TTT // of the last response; reserved if nothing is expected
	text   textReader
	keys   *negotiation
	out    *textWriter
	rest   []TargetRecord // targets of a SendTargets response that are not in out yet; there may be thousands
}

// NewExchange returns the text negotiation that follows the login r.
func NewExchange(r *Result, lister TargetLister) *Exchange {
	return &Exchange{
		lister: lister, kind: r.Type, initiator: r.InitiatorName, target: r.TargetName, proof: r.Proof,
		sendMax: int(r.Params.InitiatorMaxRecvDataSegmentLength), ttt: pdu.ReservedTag,
	}
}

// TextReply is the outcome of a Text Request.
type TextReply struct {
	// Response is complete except for its TargetSNs. The caller owns its Data.
	Response pdu.TextResponse
	// InitiatorMaxRecvDataSegmentLength is the value that the exchange declared, valid from now on; 0 if none.
	InitiatorMaxRecvDataSegmentLength uint32
}

// Receive handles the next Text Request. ttt is a tag that is unused in the session; the response carries it if another
// request is expected. req.Data is not retained. An error is a *pdu.FormatError that calls for a Reject, and ends the
// exchange.
func (x *Exchange) Receive(req *pdu.TextRequest, ttt pdu.TTT) (TextReply, error) {
	reply, err := x.step(req, ttt)
	if err == nil {
		return reply, nil
	}
	x.reset()
	var format *pdu.FormatError
	if errors.As(err, &format) {
		return TextReply{}, format
	}
	return TextReply{}, &pdu.FormatError{Reason: pdu.RejectProtocolError, Detail: err.Error()}
}

func (x *Exchange) reset() {
	x.active = false
	x.ttt = pdu.ReservedTag
	x.text = textReader{}
	x.keys = nil
	x.out = nil
	x.rest = nil
}

func (x *Exchange) begin(itt pdu.ITT) {
	x.reset()
	x.active = true
	x.itt = itt
	x.keys, x.out = newNegotiation(&Config{}), newTextWriter(2*MaxTextLen)
	x.keys.params.InitiatorMaxRecvDataSegmentLength = 0 // nothing declared yet
}

func (x *Exchange) step(req *pdu.TextRequest, ttt pdu.TTT) (TextReply, error) {
	if req.TTT.IsReserved() { // a new exchange; a previous one is dropped
		x.begin(req.ITT)
	} else if !x.active || req.TTT != x.ttt || req.ITT != x.itt {
		return TextReply{}, &pdu.FormatError{Reason: pdu.RejectInvalidPDUField, Detail: "Text Request with an unexpected TTT or ITT"}
	}
	switch {
	case req.Final && req.Continue:
		return TextReply{}, textErrorf("F and C")
	case x.out.Len() > 0:
		if len(req.Data) != 0 || req.Continue {
			return TextReply{}, textErrorf("text before the target's was complete")
		}
	default:
		pairs, err := x.text.Add(req.Data, req.Continue)
		if err != nil {
			return TextReply{}, err
		}
		if err := x.answer(pairs); err != nil {
			return TextReply{}, err
		}
	}
	return x.respond(req, ttt), nil
}

func (x *Exchange) respond(req *pdu.TextRequest, ttt pdu.TTT) TextReply {
	r := TextReply{Response: pdu.TextResponse{LUN: req.LUN, ITT: req.ITT, TTT: ttt}}
	for len(x.rest) > 0 && x.out.Len() <= x.sendMax {
		x.addTarget(x.rest[0])
		x.rest = x.rest[1:]
	}
	r.Response.Data, r.Response.Continue = x.out.Next(x.sendMax)
	x.ttt = ttt
	if req.Final && !r.Response.Continue {
		r.Response.Final = true
		r.Response.TTT = pdu.ReservedTag
		if n := x.keys.params.InitiatorMaxRecvDataSegmentLength; n != 0 {
			r.InitiatorMaxRecvDataSegmentLength = n
			x.sendMax = int(n)
		}
		x.reset()
	}
	return r
}

// answer responds to the pairs of a complete list. Few keys can be negotiated in this phase, and the others are
// rejected. Targets come last.
func (x *Exchange) answer(pairs []Pair) error {
	for _, p := range pairs {
		use, known := keyUses[p.Key]
		answer := answerReject
		switch {
		case !known:
			answer = answerNotUnderstood
		case use&useFullFeature != 0:
			if err := x.keys.once(p.Key); err != nil {
				return err
			}
			if p.Key == keySendTargets {
				if x.sendTargets(p.Value) {
					continue
				}
			} else {
				answer = x.keys.declared(p)
				if answer == "" {
					continue
				}
			}
		case use&useTargetOnly != 0 && isAnswer(p.Value):
			continue
		}
		if err := x.out.Add(p.Key, answer); err != nil {
			return err
		}
	}
	return nil
}

// sendTargets handles SendTargets (RFC 7143 appendix C). The value may be All in a discovery session, empty (the
// session's own target) in a normal one, or a target name in either. A discovery session lists only the targets that
// accept the credentials of its login. It returns false if the value should be rejected.
func (x *Exchange) sendTargets(value string) bool {
	name := ""
	switch {
	case value == valueAll && x.kind == SessionDiscovery:
	case value == "" && x.kind == SessionNormal:
		name = x.target
	case value == "" || value == valueAll:
		return false
	default:
		var ok bool
		if name, ok = iscsiname.Fold(value); !ok {
			return false
		}
		if x.kind == SessionNormal && name != x.target {
			return true // a normal session learns nothing of other targets
		}
	}
	x.rest = slices.DeleteFunc(x.lister.Targets(x.initiator, name), func(t TargetRecord) bool {
		return x.kind == SessionDiscovery && !x.proof.Satisfies(t.Auth)
	})
	return true
}

// addTarget adds all pairs of a target, regardless of the length of the text.
func (x *Exchange) addTarget(t TargetRecord) {
	x.out.append(keyTargetName, t.Name)
	for _, a := range t.Addresses {
		x.out.append(keyTargetAddress, a)
	}
}
