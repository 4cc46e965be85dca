package chunkclient

import (
	"github.com/ashlar-storage/ashlar/storage/chunkwire"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Op is the operation of a request.
//
// Deprecated: Use [chunkwire.Op].
type Op = chunkwire.Op

// The operations.
//
// Deprecated: Use the constants of the same names in package [chunkwire].
const (
	Read            = chunkwire.Read
	Write           = chunkwire.Write
	Discard         = chunkwire.Discard
	WriteZeroes     = chunkwire.WriteZeroes
	CompareAndWrite = chunkwire.CompareAndWrite
	Allocation      = chunkwire.Allocation
	Raise           = chunkwire.Raise
	RaiseAccess     = chunkwire.RaiseAccess
	DeleteVolume    = chunkwire.DeleteVolume
)

// Request is one operation within one chunk.
//
// Deprecated: Use [chunkwire.Request].
type Request = chunkwire.Request

// Status is the outcome of a request.
//
// Deprecated: Use [chunkwire.Status].
type Status = chunkwire.Status

// The outcomes.
//
// Deprecated: Use the constants of the same names in package [chunkwire].
const (
	OK            = chunkwire.OK
	NotLeader     = chunkwire.NotLeader
	NoSuchCopyset = chunkwire.NoSuchCopyset
	StaleFence    = chunkwire.StaleFence
	StaleAccess   = chunkwire.StaleAccess
	Miscompare    = chunkwire.Miscompare
	NoSpace       = chunkwire.NoSpace
	Checksum      = chunkwire.Checksum
	Busy          = chunkwire.Busy
	Forgotten     = chunkwire.Forgotten
	Invalid       = chunkwire.Invalid
	NotReady      = chunkwire.NotReady
	IO            = chunkwire.IO
)

// Version is the outcome of a request in a protocol version that the chunkserver does not support.
//
// Deprecated: Use [chunkwire.BadVersion].
const Version = chunkwire.BadVersion

// Run is a run of blocks of a chunk that are all allocated or all unallocated.
//
// Deprecated: Use [layout.Run].
type Run = layout.Run

// Response is the response to a request.
//
// Deprecated: Use [chunkwire.Result].
type Response = chunkwire.Result

// Release does nothing.
//
// Deprecated: Remove the call. The garbage collector frees a Call from [NewCall].
func (c *Call) Release() {}
