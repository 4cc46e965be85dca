package pdu

import "fmt"

// TMFFunction is a task management function, RFC 7143 section 11.5.1 and RFC 7144 section 4.
type TMFFunction uint8

// The task management functions.
const (
	TMFAbortTask        TMFFunction = 1
	TMFAbortTaskSet     TMFFunction = 2
	TMFClearACA         TMFFunction = 3
	TMFClearTaskSet     TMFFunction = 4
	TMFLogicalUnitReset TMFFunction = 5
	TMFTargetWarmReset  TMFFunction = 6
	TMFTargetColdReset  TMFFunction = 7
	TMFTaskReassign     TMFFunction = 8
	TMFQueryTask        TMFFunction = 9
	TMFQueryTaskSet     TMFFunction = 10
	TMFITNexusReset     TMFFunction = 11
	TMFQueryAsyncEvent  TMFFunction = 12
)

func (f TMFFunction) String() string {
	switch f {
	case TMFAbortTask:
		return "ABORT TASK"
	case TMFAbortTaskSet:
		return "ABORT TASK SET"
	case TMFClearACA:
		return "CLEAR ACA"
	case TMFClearTaskSet:
		return "CLEAR TASK SET"
	case TMFLogicalUnitReset:
		return "LOGICAL UNIT RESET"
	case TMFTargetWarmReset:
		return "TARGET WARM RESET"
	case TMFTargetColdReset:
		return "TARGET COLD RESET"
	case TMFTaskReassign:
		return "TASK REASSIGN"
	case TMFQueryTask:
		return "QUERY TASK"
	case TMFQueryTaskSet:
		return "QUERY TASK SET"
	case TMFITNexusReset:
		return "I_T NEXUS RESET"
	case TMFQueryAsyncEvent:
		return "QUERY ASYNCHRONOUS EVENT"
	}
	return fmt.Sprintf("function %d", uint8(f))
}

// AbortsTasks reports whether the function aborts tasks.
func (f TMFFunction) AbortsTasks() bool {
	switch f {
	case TMFAbortTask, TMFAbortTaskSet, TMFClearTaskSet, TMFLogicalUnitReset, TMFTargetWarmReset, TMFTargetColdReset, TMFITNexusReset:
		return true
	}
	return false
}

// maskFunction is the function in byte 1.
const maskFunction = 0x7f

// TMFRequest requests a task management function, RFC 7143 section 11.5. Function may be undefined, in which case the
// response is TMFNotSupported.
type TMFRequest struct {
	Immediate bool
	Function  TMFFunction
	LUN       LUN
	ITT       ITT
	// ReferencedTaskTag and RefCmdSN name the task of ABORT TASK, TASK REASSIGN (tag only) and QUERY TASK.
	ReferencedTaskTag ITT
	InitiatorSNs
	RefCmdSN  CmdSN
	ExpDataSN DataSN // of TASK REASSIGN
}

// ParseTMFRequest parses a Task Management Function Request.
func ParseTMFRequest(h *Header, ahs, data []byte) (TMFRequest, error) {
	if err := h.expectNoData(OpTMFRequest, ahs, data); err != nil {
		return TMFRequest{}, err
	}
	if err := h.expectITT(); err != nil {
		return TMFRequest{}, err
	}
	return TMFRequest{
		h.Immediate(), TMFFunction(h[1] & maskFunction), h.LUN(), h.ITT(), ITT(h.u32(20)), h.initiatorSNs(),
		CmdSN(h.u32(32)), DataSN(h.u32(36)),
	}, nil
}

// TMFResult is the outcome of a task management function, RFC 7143 section 11.6.1 and RFC 7144 section 4.
type TMFResult uint8

// The outcomes.
const (
	TMFComplete             TMFResult = 0
	TMFNoSuchTask           TMFResult = 1
	TMFNoSuchLUN            TMFResult = 2
	TMFTaskStillAllegiant   TMFResult = 3
	TMFReassignNotSupported TMFResult = 4
	TMFNotSupported         TMFResult = 5
	TMFAuthorizationFailed  TMFResult = 6
	TMFSucceeded            TMFResult = 7 // of a query: the task, or an event, exists; RFC 7144
	TMFRejected             TMFResult = 255
)

// TMFResponse is the response to a TMFRequest, RFC 7143 section 11.6.
type TMFResponse struct {
	Result TMFResult
	// AdditionalInfo is the additional response information of QUERY ASYNCHRONOUS EVENT, RFC 7144 section 4.2.
	AdditionalInfo [3]byte
	ITT            ITT
	TargetSNs
}

// AppendHeader appends the BHS; dataLen must be 0.
func (p *TMFResponse) AppendHeader(dst []byte, dataLen int) []byte {
	dst, h := appendBHS(dst, OpTMFResponse, flagFinal, mustBeZero(dataLen))
	h[2] = byte(p.Result)
	copy(h[8:], p.AdditionalInfo[:])
	h.put32(16, uint32(p.ITT))
	h.putTargetSNs(p.TargetSNs)
	return dst
}
