package vfs

// BatchWriter is implemented by files that can have several writes in flight on one thread.
type BatchWriter interface {
	// WriteBatch is equivalent to the function WriteBatch.
	WriteBatch(ranges []Range) error
}

// WriteBatch writes all ranges, which must not overlap, in any order. It may change their Err. After an error, any part
// of them may have been written. No write is in flight when it returns. If f is not a BatchWriter, it calls WriteAt for
// one range after another.
func WriteBatch(f File, ranges []Range) error {
	if b, ok := f.(BatchWriter); ok {
		return b.WriteBatch(ranges)
	}
	return writeEach(f, ranges)
}

func writeEach(f File, ranges []Range) error {
	for _, r := range ranges {
		if _, err := f.WriteAt(r.Data, r.Offset); err != nil {
			return err
		}
	}
	return nil
}
