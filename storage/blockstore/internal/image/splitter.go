package image

// frameSplitter splits a byte stream into frames.
type frameSplitter struct {
	// buf holds the start of an incomplete frame.
	buf []byte
}

// partial reports whether a frame is incomplete.
func (c *frameSplitter) partial() bool { return len(c.buf) > 0 }

// write consumes the next bytes of the stream and passes each completed frame to handle. It stops at the first error.
func (c *frameSplitter) write(p []byte, handle func(b []byte) error) error {
	for len(p) > 0 {
		var err error
		if p, err = c.take(p, handle); err != nil {
			return err
		}
	}
	return nil
}

// take handles a frame that p completes, or buffers an incomplete one. It returns the rest of p.
func (c *frameSplitter) take(p []byte, handle func(b []byte) error) ([]byte, error) {
	whole := p
	if len(c.buf) > 0 || len(p) < frameHeader {
		n := min(len(p), max(0, frameHeader-len(c.buf)))
		c.buf = append(c.buf, p[:n]...)
		p = p[n:]
		whole = c.buf
		if len(whole) < frameHeader {
			return p, nil
		}
	}
	n, err := frameLen(whole)
	if err != nil {
		return nil, err
	}
	if len(c.buf) > 0 {
		k := min(len(p), n-len(c.buf))
		c.buf = append(c.buf, p[:k]...)
		p = p[k:]
		if len(c.buf) < n {
			return p, nil
		}
		err := handle(c.buf)
		c.buf = c.buf[:0]
		return p, err
	}
	if len(p) < n {
		c.buf = append(c.buf, p...)
		return nil, nil
	}
	return p[n:], handle(p[:n])
}
