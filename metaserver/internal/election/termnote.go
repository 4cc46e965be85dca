package election

import (
	"encoding/binary"
	"errors"

	"github.com/ashlar-storage/ashlar/storage/layout"
)

// Instance identifies one process uniquely across machines and time.
type Instance [16]byte

// TermNote describes a lease and its owner.
type TermNote struct {
	// Etcd is etcd's cluster id, and Prefix is the key prefix of the election.
	Etcd   uint64
	Prefix string
	Lease  int64
	// Instance is the process that held the lease.
	Instance Instance
}

// fileIdentity identifies a file during one boot of one machine, which is the scope of its lock.
type fileIdentity struct {
	boot       [16]byte
	dev, inode uint64
}

const (
	noteMagic        = "ashlease"
	noteVersion      = 1
	noteHeaderBytes  = 80
	noteTrailerBytes = 4
	// prefixMax limits the length of the election prefix, in bytes.
	prefixMax    = 1024
	noteBytesMax = noteHeaderBytes + prefixMax + noteTrailerBytes
)

// errNoNote reports that a file does not hold a valid note of this version.
var errNoNote = errors.New("election: no valid note in the term file")

// encodeNote returns the content of the file.
func encodeNote(p fileIdentity, n TermNote) ([]byte, error) {
	if len(n.Prefix) > prefixMax {
		return nil, errors.New("election: the prefix is too long")
	}
	le := binary.LittleEndian
	b := append(make([]byte, 0, noteBytesMax), noteMagic...)
	b = le.AppendUint32(b, noteVersion)
	b = le.AppendUint32(b, uint32(len(n.Prefix)))
	b = append(b, p.boot[:]...)
	b = le.AppendUint64(b, p.dev)
	b = le.AppendUint64(b, p.inode)
	b = le.AppendUint64(b, n.Etcd)
	b = le.AppendUint64(b, uint64(n.Lease))
	b = append(b, n.Instance[:]...)
	b = append(b, n.Prefix...)
	return le.AppendUint32(b, layout.CRC(b)), nil
}

// decodeNote reads the content of the file. The note does not share memory with b.
func decodeNote(b []byte) (fileIdentity, TermNote, error) {
	var p fileIdentity
	var n TermNote
	le := binary.LittleEndian
	if len(b) < noteHeaderBytes+noteTrailerBytes || string(b[:8]) != noteMagic || le.Uint32(b[8:]) != noteVersion {
		return p, n, errNoNote
	}
	size := le.Uint32(b[12:])
	if size > prefixMax || len(b) != noteHeaderBytes+int(size)+noteTrailerBytes {
		return p, n, errNoNote
	}
	body := b[:len(b)-noteTrailerBytes]
	if layout.CRC(body) != le.Uint32(b[len(body):]) {
		return p, n, errNoNote
	}
	copy(p.boot[:], b[16:])
	p.dev, p.inode = le.Uint64(b[32:]), le.Uint64(b[40:])
	n.Etcd, n.Lease = le.Uint64(b[48:]), int64(le.Uint64(b[56:]))
	copy(n.Instance[:], b[64:])
	n.Prefix = string(body[noteHeaderBytes:])
	return p, n, nil
}
