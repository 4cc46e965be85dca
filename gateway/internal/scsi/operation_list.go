package scsi

import (
	"math/bits"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
)

// operationList is a table of operations, indexed by CDB. It is immutable.
type operationList struct {
	all     []operation
	entries [256]*opcodeEntry
}

// opcodeEntry has the commands of one operation code: one command, or one per service action.
type opcodeEntry struct {
	plain   *operation
	actions *[serviceActionMask + 1]*operation
}

// newOperationList indexes all. It panics if two operations have the same code.
func newOperationList(all []operation) *operationList {
	x := &operationList{all: all}
	for i := range all {
		o := &all[i]
		e := x.entries[o.usage[0]]
		if e == nil {
			e = &opcodeEntry{}
			if o.action {
				e.actions = new([serviceActionMask + 1]*operation)
			}
			x.entries[o.usage[0]] = e
		}
		action := o.usage[1] & serviceActionMask
		switch {
		case o.action && e.actions != nil && e.actions[action] == nil:
			e.actions[action] = o
		case !o.action && e.actions == nil && e.plain == nil:
			e.plain = o
		default:
			panic("scsi: duplicate operation code")
		}
	}
	return x
}

// find returns the command of cdb, which is not empty. If there is none, known reports whether the operation code
// exists with another service action.
func (x *operationList) find(cdb []byte) (o *operation, known bool) {
	e := x.entries[cdb[0]]
	switch {
	case e == nil:
		return nil, false
	case e.actions == nil:
		return e.plain, true
	case len(cdb) < 2:
		return nil, true
	}
	return e.actions[cdb[1]&serviceActionMask], true
}

// appendReport appends the parameter data of REPORT SUPPORTED OPERATION CODES. ok is false if the value of
// REPORTING OPTIONS is invalid, in general or for that operation code.
func (x *operationList) appendReport(p []byte, option, opcode byte, action uint16, timeouts bool) (out []byte, ok bool) {
	if option == reportAll {
		return appendAllCommands(p, x.all, timeouts), true
	}
	e := x.entries[opcode]
	lacksAction := e != nil && e.actions != nil && option == reportOpcode
	needlessAction := e != nil && e.actions == nil && option == reportAction
	switch {
	case option > reportOpcodeAction:
		return p, false
	case lacksAction || needlessAction:
		return p, false
	}
	if o := e.find(action, option == reportOpcode); o != nil {
		return o.appendOneCommand(p, timeouts), true
	}
	return appendUnsupported(p), true
}

// find returns the command for a service action, or nil; without service actions there is only 0.
func (e *opcodeEntry) find(action uint16, anyAction bool) *operation {
	switch {
	case e == nil:
		return nil
	case e.actions == nil:
		if anyAction || action == 0 {
			return e.plain
		}
		return nil
	case action > serviceActionMask:
		return nil
	}
	return e.actions[action]
}

// badBit returns the first set bit of cdb that o neither supports nor ignores. The last byte, CONTROL, is not checked.
// cdb must be at least as long as o.usage.
func (o *operation) badBit(cdb []byte) (field sense.Field, bad bool) {
	last := len(o.usage) - 1
	wrong := cdb[1] &^ (o.usage[1] | o.ignored)
	if o.action {
		wrong &^= serviceActionMask
	}
	at := 1
	for wrong == 0 {
		at++
		if at >= last {
			return sense.Field{}, false
		}
		wrong = cdb[at] &^ o.usage[at]
	}
	return sense.InCDB(at, bits.Len8(wrong)-1), true
}
