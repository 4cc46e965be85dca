// Package handoverstate defines the state that a gateway passes to its successor, and the versions of its format.
//
// The format covers state.proto and the messages that it imports. Rules for changing it:
//
//  1. A field whose absence and whose loss are both harmless, such as a hint or a statistic, needs no new format.
//  2. Any other change needs one, including a new value or meaning of a field: readers ignore what they do not know.
//  3. A release reads and writes the newest format of the release before it, so a handover works in both directions.
//     If that format cannot express the actual state, Encode must fail, which refuses the handover.
//  4. Each format has a fixture in gateway/testdata, which is never rewritten. It is deleted with the format.
package handoverstate

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
)

// Formats returns the formats that this release reads and writes.
func Formats() []uint32 { return []uint32{1} }

// Choose returns the newest format that is in both lists, or 0.
func Choose(written, read []uint32) (format uint32) {
	for _, f := range written {
		if slices.Contains(read, f) {
			format = max(format, f)
		}
	}
	return format
}

// Encode sets the format of s and returns its encoding.
func Encode(s *Gateway, format uint32) ([]byte, error) {
	if !slices.Contains(Formats(), format) {
		return nil, fmt.Errorf("this release cannot write state format %d", format)
	}
	s.Format = format
	return proto.Marshal(s)
}

// Decode parses the result of Encode. Its errors contain no part of the state.
func Decode(data []byte) (*Gateway, error) {
	s := &Gateway{}
	switch err := proto.Unmarshal(data, s); {
	case err != nil:
		return nil, fmt.Errorf("the state is damaged: %w", err)
	case !slices.Contains(Formats(), s.GetFormat()):
		return nil, fmt.Errorf("the state has format %d, and this release reads %v", s.GetFormat(), Formats())
	case s.GetRegistration().GetId() == 0 || s.GetExports() == nil || s.GetVolumes() == nil || s.GetPortal() == nil:
		return nil, fmt.Errorf("the state of %d bytes is incomplete", len(data))
	}
	return s, nil
}
