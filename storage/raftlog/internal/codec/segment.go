package codec

import "fmt"

// Check verifies that h is a valid header for the given segment number and log identity, with a size of at most sizeMax
// bytes. It returns a *VersionError, *ForeignError or *CorruptError that names the segment.
func (h *Segment) Check(name string, number uint64, identity [16]byte, sizeMax uint64) error {
	switch {
	case h.Version > Version:
		return &VersionError{Segment: name, Got: h.Version, Max: Version, What: "segment version"}
	case h.Identity != identity:
		return &ForeignError{Segment: name, Got: h.Identity, Want: identity}
	case h.Number != number:
		return &CorruptError{Segment: name, Reason: fmt.Sprintf("the header belongs to segment %d", h.Number)}
	case h.Version == 0 || h.Size < HeaderBlock || h.Size > sizeMax || h.Size%HeaderBlock != 0:
		return &CorruptError{Segment: name, Reason: fmt.Sprintf("the header has version %d and size %d", h.Version, h.Size)}
	}
	return nil
}
