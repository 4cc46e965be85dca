package chunkwire

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/ashlar-storage/ashlar/storage/protofield"
	"github.com/ashlar-storage/ashlar/storage/stream"
)

const (
	// batchTimings is the field of Requests that holds the timings.
	batchTimings = 4
	// timingSize is the length of an encoded Timing, in bytes.
	timingSize = 8
	// TimingsMax is the most timings that a batch reports.
	TimingsMax = 32
	// TimingsOverhead is their maximum length in a batch, in bytes.
	TimingsOverhead = 3 + TimingsMax*timingSize
	// LargeMin is the length from which a request counts as large, in bytes.
	LargeMin = 64 << 10

	timingWrite, timingLarge = 1 << 31, 1 << 30
	// microsMax is the longest Took that a timing can express, in µs.
	microsMax = timingLarge - 1
)

// Timing is the latency of an earlier read or write, as its client saw it. A chunkserver throttles its raft snapshots by
// these.
type Timing struct {
	// Age is the time since the request was started, and Took the time from then to its response.
	Age, Took    time.Duration
	Write, Large bool
}

// AppendTimings adds up to TimingsMax timings to a batch of requests.
func AppendTimings(f *stream.Frame, timings []Timing) {
	if len(timings) == 0 {
		return
	}
	micros := func(d time.Duration, most int64) uint32 { return uint32(min(max(d.Microseconds(), 0), most)) }
	f.Buf = protofield.AppendPrefix(f.Buf, batchTimings, len(timings)*timingSize)
	for _, t := range timings {
		took := micros(t.Took, microsMax)
		if t.Write {
			took |= timingWrite
		}
		if t.Large {
			took |= timingLarge
		}
		f.Buf = binary.LittleEndian.AppendUint32(binary.LittleEndian.AppendUint32(f.Buf, micros(t.Age, math.MaxUint32)), took)
	}
}

// parseTimings decodes the field of timings into the space of to. Timings are only advice, so it ignores those beyond
// TimingsMax, and an incomplete one.
func parseTimings(to []Timing, b []byte) []Timing {
	for to = to[:0]; len(b) >= timingSize && len(to) < TimingsMax; b = b[timingSize:] {
		age, took := binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint32(b[4:])
		to = append(to, Timing{
			Age: time.Duration(age) * time.Microsecond, Took: time.Duration(took&microsMax) * time.Microsecond,
			Write: took&timingWrite != 0, Large: took&timingLarge != 0,
		})
	}
	return to
}
