package stream

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"strings"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The lowest and the highest protocol version that this release supports.
const (
	VersionMin = 3
	VersionMax = 3
)

// Purpose selects the messages that a stream carries.
type Purpose uint8

// The purposes.
const (
	// Chunk carries Requests and Responses of api/chunk/v1.
	Chunk Purpose = iota + 1
	// RaftControl and RaftData carry Batches of api/raft/v1 in one direction: small messages, and entries.
	RaftControl
	RaftData
	// RaftSnapshot carries one raft snapshot. It is encrypted whenever its connection uses TLS.
	RaftSnapshot
)

// Code is a server's decision on a hello.
type Code uint8

// The codes of an answer.
const (
	Accepted Code = iota
	// BadVersion means that the two ends have no version in common.
	BadVersion
	// BadFlags means that the hello has an unknown flag.
	BadFlags
	// BadPurpose means that the server does not serve this purpose.
	BadPurpose
	// BadCluster and BadChunkserver mean that the hello is for another cluster or chunkserver.
	BadCluster
	BadChunkserver
	// NotReady means that a later hello may be accepted.
	NotReady
	// Forbidden means that the caller is not authorized.
	Forbidden
)

// flagEncrypt requests encrypted frames in a hello, and confirms them in an answer.
const flagEncrypt = 1

// RefusedError is returned when a server refuses a stream.
type RefusedError struct {
	Code   Code
	Reason string
}

func (e *RefusedError) Error() string {
	return fmt.Sprintf("stream: refused (%d): %s", e.Code, e.Reason)
}

// Refuse returns an error for Service.Check.
func Refuse(code Code, format string, args ...any) error {
	return &RefusedError{code, fmt.Sprintf(format, args...)}
}

// Hello opens a stream. It identifies both ends and the purpose.
type Hello struct {
	Purpose Purpose
	Cluster [16]byte
	// From is the dialing chunkserver, or 0 for a client. To is the intended chunkserver, or 0 for any.
	From, To layout.ChunkserverID

	lowest, highest uint8
	flags           uint32
}

const (
	magic = "ashlar/s"
	// helloSize and answerSize are the lengths of hello and answer without text, in bytes; helloMax bounds both.
	helloSize  = 60
	answerSize = 20
	helloMax   = 1024
	// prefixSize is the size of their magic and length fields, in bytes.
	prefixSize = 10
	// largeSize is the size of the message that both ends send after the answer, in bytes. It exceeds a jumbo frame.
	largeSize = 16 << 10
)

var (
	le         = binary.LittleEndian
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
)

// append appends the encoding.
func (h *Hello) append(b []byte) []byte {
	b = append(b, magic...)
	b = le.AppendUint16(b, helloSize)
	b = append(b, h.lowest, h.highest, byte(h.Purpose), 0, 0, 0)
	b = le.AppendUint32(b, h.flags)
	b = le.AppendUint32(b, 0)
	b = append(b, h.Cluster[:]...)
	b = le.AppendUint64(b, uint64(h.From))
	b = le.AppendUint64(b, uint64(h.To))
	return appendChecksum(b)
}

// appendChecksum appends the checksum of a hello or answer.
func appendChecksum(b []byte) []byte { return le.AppendUint32(b, crc32.Checksum(b, castagnoli)) }

// parse parses a hello.
func (h *Hello) parse(b []byte) error {
	if err := checkGreeting(b, helloSize); err != nil {
		return err
	}
	*h = Hello{
		lowest: b[10], highest: b[11], Purpose: Purpose(b[12]), flags: le.Uint32(b[16:]), Cluster: [16]byte(b[24:40]),
		From: layout.ChunkserverID(le.Uint64(b[40:])), To: layout.ChunkserverID(le.Uint64(b[48:])),
	}
	return nil
}

// checkGreeting checks magic, length and checksum of a hello or answer of at least size bytes.
func checkGreeting(b []byte, size int) error {
	switch {
	case len(b) < size || int(le.Uint16(b[8:])) != len(b):
		return fmt.Errorf("%w: %d bytes", errHello, len(b))
	case string(b[:len(magic)]) != magic:
		return fmt.Errorf("%w: magic %q", errHello, b[:len(magic)])
	case crc32.Checksum(b[:len(b)-4], castagnoli) != le.Uint32(b[len(b)-4:]):
		return fmt.Errorf("%w: checksum mismatch", errHello)
	}
	return nil
}

var errHello = fmt.Errorf("stream: invalid hello")

// negotiate returns the version to use. known are the flags that the hello may have.
func (h *Hello) negotiate(known uint32) (uint8, error) {
	version := min(h.highest, VersionMax)
	switch {
	case h.lowest > h.highest || version < max(h.lowest, VersionMin):
		return 0, Refuse(BadVersion, "versions %d to %d were offered, but this server supports %d to %d", h.lowest, h.highest, VersionMin, VersionMax)
	case h.flags&^known != 0:
		return 0, Refuse(BadFlags, "unknown flags %#x", h.flags)
	}
	return version, nil
}

// answer is a server's response to a hello.
type answer struct {
	code    Code
	version uint8
	flags   uint32
	text    string
}

func (a *answer) append(b []byte) []byte {
	text := a.text[:min(len(a.text), helloMax-answerSize)]
	b = append(b, magic...)
	b = le.AppendUint16(b, uint16(answerSize+len(text)))
	b = append(b, byte(a.code), a.version)
	b = le.AppendUint32(b, a.flags)
	return appendChecksum(append(b, text...))
}

func (a *answer) parse(b []byte) error {
	if err := checkGreeting(b, answerSize); err != nil {
		return err
	}
	*a = answer{Code(b[10]), b[11], le.Uint32(b[12:]), readable(b[16 : len(b)-4])}
	return nil
}

// refuse makes the answer a refusal because of err.
func (a *answer) refuse(err error) {
	a.code, a.text = NotReady, err.Error()
	if r := (*RefusedError)(nil); errors.As(err, &r) {
		a.code, a.text = r.Code, r.Reason
	}
}

// err returns the error of a refused or invalid answer. known are the flags that the answer may have.
func (a *answer) err(known uint32) error {
	switch {
	case a.code != Accepted:
		return &RefusedError{a.code, a.text}
	case a.version < VersionMin || a.version > VersionMax || a.flags&^known != 0:
		return fmt.Errorf("%w: an answer of version %d with flags %#x", errHello, a.version, a.flags)
	}
	return nil
}

// errLarge means that a connection carried the hello and the answer, but not the large message.
var errLarge = errors.New("large packets do not pass")

func writeLarge(w io.Writer) error {
	_, err := w.Write(padding[:largeSize])
	return largeError(err)
}

func readLarge(r io.Reader) error {
	_, err := io.CopyN(io.Discard, r, largeSize)
	return largeError(err)
}

func largeError(err error) error {
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return fmt.Errorf("stream: %w: %w", errLarge, err)
	}
	return err
}

// readable converts bytes from a peer to valid UTF-8.
func readable(b []byte) string { return strings.ToValidUTF8(string(b), "\uFFFD") }

// readGreeting reads a hello or an answer. known holds up to prefixSize bytes of it that were already read.
func readGreeting(r io.Reader, known []byte) ([]byte, error) {
	b := append(make([]byte, 0, helloSize), known...)
	if len(b) < prefixSize {
		b = b[:prefixSize]
		if _, err := io.ReadFull(r, b[len(known):]); err != nil {
			return nil, err
		}
	}
	n := int(le.Uint16(b[8:]))
	if n < answerSize || n > helloMax || string(b[:len(magic)]) != magic {
		return nil, fmt.Errorf("%w: %q", errHello, b)
	}
	known = b
	b = make([]byte, n)
	copy(b, known)
	_, err := io.ReadFull(r, b[len(known):])
	return b, err
}
