//go:build invariants

package payload

// poison overwrites the memory of a free buffer.
func poison(p []byte) {
	p[0] = 0xdb
	for n := 1; n < len(p); n *= 2 {
		copy(p[n:], p[:n])
	}
}
