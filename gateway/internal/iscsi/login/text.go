package login

import (
	"fmt"
	"strings"
)

// Limits of text, in both directions.
const (
	// maxKeyLen is the longest key, in bytes, RFC 7143 section 6.1.
	maxKeyLen = 63
	// MaxValueLen is the longest simple value, that is value or element of a list, in bytes; section 6.1. The binary
	// values of CHAP may be longer, see maxBinaryTextLen.
	MaxValueLen = 255
	// MaxTextLen bounds the text of one list of pairs, in bytes, over all PDUs that carry it.
	MaxTextLen = 8192
	// maxTextKeys bounds the pairs of one list. Even if all are unknown keys of maxKeyLen, the answer fits MaxTextLen.
	maxTextKeys = 100
	// maxTextParts bounds the PDUs that carry one list, empty ones included.
	maxTextParts = 32
)

// Pair is one key=value.
type Pair struct{ Key, Value string }

// textError reports text that violates RFC 7143 section 6.1 or exceeds a limit.
type textError struct{ Detail string }

func (e *textError) Error() string { return "iSCSI text: " + e.Detail }

func textErrorf(format string, args ...any) *textError {
	return &textError{fmt.Sprintf(format, args...)}
}

// textReader reassembles a list of pairs that arrives in one or more PDUs. The zero value is ready to use.
type textReader struct {
	part  []byte // owned; the parts received with the C bit so far
	parts int
}

// Add adds the data segment of one PDU; more is its C bit. It returns the pairs once the list is complete, and nil
// before. data is not retained. The reader must not be used after an error.
func (r *textReader) Add(data []byte, more bool) ([]Pair, error) {
	r.parts++
	if r.parts > maxTextParts {
		return nil, textErrorf("in more than %d PDUs", maxTextParts)
	}
	if len(r.part)+len(data) > MaxTextLen {
		return nil, textErrorf("longer than %d bytes", MaxTextLen)
	}
	if more {
		r.part = append(r.part, data...)
		return nil, nil
	}
	whole := data
	if len(r.part) > 0 {
		whole = append(r.part, data...)
	}
	*r = textReader{}
	return ParseText(whole)
}

// ParseText parses a complete list of pairs. data is not retained. Empty strings between pairs are skipped.
func ParseText(data []byte) ([]Pair, error) {
	if len(data) > MaxTextLen {
		return nil, textErrorf("longer than %d bytes", MaxTextLen)
	}
	pairs := []Pair{}
	for rest := string(data); rest != ""; {
		item, tail, ok := strings.Cut(rest, "\x00")
		if !ok {
			return nil, textErrorf("the last pair is not terminated")
		}
		rest = tail
		if item == "" {
			continue
		}
		if len(pairs) == maxTextKeys {
			return nil, textErrorf("more than %d keys", maxTextKeys)
		}
		key, value, ok := strings.Cut(item, "=")
		if !ok {
			return nil, textErrorf("a pair without '='")
		}
		if err := checkPair(key, value); err != nil {
			return nil, err
		}
		pairs = append(pairs, Pair{key, value})
	}
	return pairs, nil
}

func checkPair(key, value string) error {
	if key == "" || len(key) > maxKeyLen {
		return textErrorf("a key of %d bytes", len(key))
	}
	for i := range len(key) {
		if !keyByte(key[i]) {
			return textErrorf("key %q", key)
		}
	}
	if key == keyCHAPC || key == keyCHAPR {
		if len(value) > maxBinaryTextLen {
			return textErrorf("%s of %d bytes", key, len(value))
		}
		return nil
	}
	for item := range strings.SplitSeq(value, ",") {
		if len(item) > MaxValueLen {
			return textErrorf("%s has a value of %d bytes", key, len(item))
		}
	}
	return nil
}

// keyByte reports whether c may be in a key: the standard-label of RFC 7143 section 6.1, and '#' and '/', which the
// public extension keys of RFC 3720 used.
func keyByte(c byte) bool {
	switch {
	case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9':
		return true
	}
	return strings.IndexByte(".-+@_#/", c) >= 0
}

// validAlias returns an alias as valid UTF-8 of at most MaxValueLen bytes. Hosts send their names in any encoding, and
// checkPair lets a value with commas be as long as the whole text.
func validAlias(value string) string {
	value = strings.ToValidUTF8(value, "\uFFFD")
	return strings.ToValidUTF8(value[:min(len(value), MaxValueLen)], "") // the limit may split the last character
}

// appendPair appends one pair. A NUL in the value would start another pair, so it is replaced.
func appendPair(dst []byte, key, value string) []byte {
	dst = append(dst, key...)
	dst = append(dst, '=')
	dst = append(dst, strings.ReplaceAll(value, "\x00", "\uFFFD")...)
	return append(dst, 0)
}

// textWriter buffers the pairs of a response and returns them in PDU-sized pieces.
type textWriter struct {
	buf   []byte // owned until Next handed it out
	limit int
}

// newTextWriter returns a writer that holds up to limit bytes.
func newTextWriter(limit int) *textWriter { return &textWriter{limit: limit} }

// Add appends a pair, or returns a *textError and appends nothing if the limit would be exceeded.
func (w *textWriter) Add(key, value string) error {
	if len(w.buf)+len(key)+len(value)+2 > w.limit {
		return textErrorf("answer longer than %d bytes", w.limit)
	}
	w.append(key, value)
	return nil
}

// append is Add without a limit.
func (w *textWriter) append(key, value string) { w.buf = appendPair(w.buf, key, value) }

// Len returns the number of bytes that are not sent yet.
func (w *textWriter) Len() int { return len(w.buf) }

// Next returns up to size bytes, which the caller owns, and whether more follow (the C bit).
func (w *textWriter) Next(size int) (data []byte, more bool) {
	if len(w.buf) <= size {
		data = w.buf
		w.buf = nil
		return data, false
	}
	data, w.buf = w.buf[:size:size], w.buf[size:]
	return data, true
}
