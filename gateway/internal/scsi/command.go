package scsi

import (
	"encoding/binary"

	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/lu"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sam"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/sense"
	"github.com/ashlar-storage/ashlar/gateway/internal/scsi/thirdparty"
)

// Command is one SCSI command and, after Nexus.Execute, its outcome. It is meant to be reused: call Reset, fill in the
// input fields, call Execute. A Command is owned by one goroutine at a time.
type Command struct {
	// LUN is the command's logical unit number as on the wire.
	LUN sam.LUN

	// CDB is the command descriptor block; bytes after its own length are ignored. Borrowed until Execute returns.
	CDB []byte

	// DataOut holds all data that the initiator sent, at most its expected transfer length. Borrowed until Execute
	// returns.
	//
	// A WRITE or WRITE AND VERIFY may have less data than its CDB announces. If DataOut is a whole number of logical
	// blocks, the command writes those and ends with GOOD. Otherwise it writes nothing and fails with ILLEGAL REQUEST,
	// INVALID FIELD IN COMMAND INFORMATION UNIT (05/0E/03).
	//
	// Other commands with missing data fail the same way: those with a parameter list, WRITE SAME, COMPARE AND WRITE,
	// and VERIFY. Bytes beyond the length in the CDB are ignored, except by WRITE SAME and COMPARE AND WRITE.
	DataOut []byte

	// MaxDataIn is the amount of data-in that the initiator accepts, in bytes: its expected transfer length, or 0 if it
	// did not announce data-in. A READ reads no more than this from the Backend.
	MaxDataIn int

	// Alloc returns a buffer of exactly n > 0 bytes for DataIn; nil means make. Execute calls Alloc at most once.
	// The buffer then belongs to the caller whether or not the command succeeds.
	Alloc func(n int) []byte

	// Status is the outcome, valid when Execute returned nil.
	Status sam.Status

	// DataIn is the data-in, at most MaxDataIn bytes; nil unless Status is GOOD. It is (a part of) the buffer from
	// Alloc and belongs to the caller.
	DataIn []byte

	// Transfer is the number of bytes that the command would have moved if the initiator expected as much as the CDB
	// specifies. With the expected transfer length E, the residual is an overflow of Transfer-E if Transfer > E, and an
	// underflow of E-Transfer if Transfer < E. Data-in counts only if it was sent. Data-out also counts if the command
	// failed after its CDB was accepted.
	Transfer uint64

	unit     *lu.Unit   // the logical unit of LUN, from Execute on
	content  lu.Content // of unit, when the command began
	arrival  arrival    // see Nexus.Arrive
	declined bool       // see Decline
	senseLen int
	sense    [sense.Max]byte
	aborted  error
	again    bool   // the reservations may have changed since they were checked: restart the command
	buffer   []byte // the buffer from Alloc, kept for a restart
	// attention is the unit attention that the outcome reports, or NoSense. It has been removed from its queue.
	attention sense.Code
	running   thirdparty.Running
	small     [replyInline]byte
	trial     trial
}

// replyInline is the size of a reply that needs no allocation of its own, in bytes.
const replyInline = 512

// Reset clears c for the next command; it keeps Alloc.
func (c *Command) Reset() {
	alloc := c.Alloc
	c.LUN = 0
	c.CDB = nil
	c.DataOut = nil
	c.MaxDataIn = 0
	c.unit = nil
	c.arrival = arrival{}
	c.declined = false
	c.clearResult()
	c.running.Forget()
	c.Alloc = alloc
}

// Sense returns the sense data of a CHECK CONDITION, at most sense.Max bytes, or nil for any other status. It points
// into c and is valid until c is reused.
func (c *Command) Sense() []byte {
	if c.senseLen == 0 {
		return nil
	}
	return c.sense[:c.senseLen]
}

// SenseCode returns the code within Sense, or NoSense.
func (c *Command) SenseCode() sense.Code {
	if c.senseLen == 0 {
		return sense.NoSense
	}
	return sense.CodeOf(c.sense[:c.senseLen])
}

// Fail sets the outcome to CHECK CONDITION with fixed format sense data. It is for failures that the transport detects.
func (c *Command) Fail(code sense.Code) {
	c.clearResult()
	c.check(sense.Data{Code: code}, false)
}

func (c *Command) clearResult() {
	c.again = false
	c.Status = sam.StatusGood
	c.DataIn = nil
	c.Transfer = 0
	c.senseLen = 0
	c.aborted = nil
	c.attention = sense.NoSense
}

// noteAttention remembers code if it is a unit attention. Nothing else has this sense key.
func (c *Command) noteAttention(code sense.Code) {
	if code.Key() == keyUnitAttention {
		c.attention = code
	}
}

// keyUnitAttention is the sense key UNIT ATTENTION (SPC-4 4.5.6).
const keyUnitAttention = 6

// check ends the command with CHECK CONDITION. Data-in that was prepared is not sent.
func (c *Command) check(d sense.Data, descriptor bool) {
	c.Status = sam.StatusCheckCondition
	c.senseLen = d.Put(c.sense[:], descriptor)
	c.DataIn = nil
	c.noteAttention(d.Code)
}

// alloc returns a buffer of n > 0 bytes for data-in.
func (c *Command) alloc(n int) []byte {
	if c.Alloc == nil {
		return make([]byte, n)
	}
	if n > len(c.buffer) {
		c.buffer = c.Alloc(n)[:n]
	}
	return c.buffer[:n]
}

// reply ends the command with a copy of data, truncated to the CDB's allocation length and to MaxDataIn (SPC-4
// 4.2.5.6).
func (c *Command) reply(data []byte, allocation uint64) {
	if c.CDB[0] == opRequestSense {
		c.noteAttention(sense.CodeOf(data))
	}
	if uint64(len(data)) > allocation {
		data = data[:allocation]
	}
	c.Transfer = uint64(len(data))
	n := min(len(data), max(c.MaxDataIn, 0))
	if n > 0 {
		c.DataIn = c.alloc(n)
		copy(c.DataIn, data)
	}
}

// parameterList returns the n bytes of data-out that the CDB announces, or ends c if some are missing.
func (c *Command) parameterList(n int) (list []byte, ok bool) {
	c.Transfer = uint64(n)
	if len(c.DataOut) < n {
		c.fail(sense.Data{Code: sense.InvalidFieldInCommandIU})
		return nil, false
	}
	return c.DataOut[:n], true
}

func (c *Command) u16(i int) uint16 { return binary.BigEndian.Uint16(c.CDB[i:]) }
func (c *Command) u24(i int) uint32 {
	return uint32(c.CDB[i])<<16 | uint32(c.CDB[i+1])<<8 | uint32(c.CDB[i+2])
}
func (c *Command) u32(i int) uint32 { return binary.BigEndian.Uint32(c.CDB[i:]) }
func (c *Command) u64(i int) uint64 { return binary.BigEndian.Uint64(c.CDB[i:]) }
