package trust

import (
	"bufio"
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"

	"golang.org/x/crypto/chacha20poly1305"
)

// After the handshake, a stream protects its TLS 1.3 records itself (RFC 8446, section 5.2), as the kernel's TLS would. crypto/tls copies each
// byte twice at both ends, and makes a record of each piece. The other end cannot tell the difference.

const (
	// A record has a header, up to recordMax bytes of data, their content type, and a tag.
	headerSize, tagSize = 5, 16
	recordSizeMax       = headerSize + recordMax + 1 + tagSize
	applicationData     = 23
)

var errRecord = errors.New("trust: invalid TLS record")

// trafficSecrets receives the secrets of a connection's two directions, as a tls.Config.KeyLogWriter.
type trafficSecrets struct{ client, server []byte }

func (s *trafficSecrets) Write(line []byte) (n int, err error) {
	fields := bytes.Fields(line) // label, client random, secret
	switch string(fields[0]) {
	case "CLIENT_TRAFFIC_SECRET_0":
		s.client, err = hex.AppendDecode(nil, fields[2])
	case "SERVER_TRAFFIC_SECRET_0":
		s.server, err = hex.AppendDecode(nil, fields[2])
	}
	return len(line), err
}

// direction is the key and the record counter of one direction.
type direction struct {
	aead      cipher.AEAD
	iv, nonce [12]byte
	sequence  uint64
}

// newDirection supports the two cipher suites that Go chooses between, with and without AES instructions.
func newDirection(suite uint16, secret []byte, sequence uint64) (d direction, err error) {
	if len(secret) == 0 {
		return d, errors.New("trust: the connection has no traffic secret")
	}
	switch suite {
	case tls.TLS_AES_128_GCM_SHA256:
		block, _ := aes.NewCipher(expandLabel(secret, "key", 16)) // only another length fails
		d.aead, err = cipher.NewGCM(block)
	case tls.TLS_CHACHA20_POLY1305_SHA256:
		d.aead, err = chacha20poly1305.New(expandLabel(secret, "key", chacha20poly1305.KeySize))
	default:
		err = fmt.Errorf("trust: streams do not support the cipher suite %s", tls.CipherSuiteName(suite))
	}
	copy(d.iv[:], expandLabel(secret, "iv", len(d.iv)))
	d.sequence = sequence
	return d, err
}

// expandLabel is HKDF-Expand-Label without a context.
func expandLabel(secret []byte, label string, length int) []byte {
	label = "tls13 " + label
	info := append([]byte{0, byte(length), byte(len(label))}, label+"\x00"...)
	key, err := hkdf.Expand(sha256.New, secret, string(info), length)
	if err != nil {
		panic(err) // the length is a small constant
	}
	return key
}

// next returns the nonce of the next record.
func (d *direction) next() []byte {
	d.nonce = d.iv
	binary.BigEndian.PutUint64(d.nonce[4:], binary.BigEndian.Uint64(d.iv[4:])^d.sequence)
	d.sequence++
	return d.nonce[:]
}

// recordCipher is the state of a detached connection.
type recordCipher struct {
	sending, receiving direction
	// unusable is why there are no keys, and broken why nothing more is read.
	unusable, broken error
	from             *bufio.Reader
	// plain is the rest of the last record's data, in the buffer of from.
	plain []byte
}

// Detach hands the socket of a TLS connection over to the caller, who has read all that has arrived of its records. From then on, Read
// decrypts the bytes of from, and Seal replaces Write. TLS on its own would make a system call for every 16 KiB.
func (c *Conn) Detach(from io.Reader) {
	suite := c.Conn.(*tls.Conn).ConnectionState().CipherSuite
	sendSecret, receiveSecret := c.secrets.server, c.secrets.client
	if c.dialed {
		sendSecret, receiveSecret = receiveSecret, sendSecret
	}
	c.secrets = trafficSecrets{} // a second call would repeat nonces
	sent, received := c.records.detach()
	sending, sendErr := newDirection(suite, sendSecret, sent)
	receiving, receiveErr := newDirection(suite, receiveSecret, received)
	err := errors.Join(sendErr, receiveErr)
	c.cipher = &recordCipher{sending: sending, receiving: receiving, unusable: err, broken: err, from: bufio.NewReaderSize(from, recordSizeMax)}
}

// Seal encrypts up to most bytes from the start of pieces, and appends the records to dst. It returns the number of
// bytes consumed. Calls must not overlap.
func (c *Conn) Seal(dst []byte, pieces [][]byte, most int) (records []byte, took int, err error) {
	if err := c.cipher.unusable; err != nil {
		return dst, 0, err
	}
	records, took = c.cipher.sending.seal(dst, pieces, most)
	return records, took, nil
}

func (d *direction) seal(dst []byte, pieces [][]byte, most int) (records []byte, took int) {
	record := len(dst) // where the open record starts, if dst is longer
	for _, p := range pieces {
		p = p[:min(len(p), most-took)]
		took += len(p)
		for len(p) > 0 {
			if len(dst) == record {
				dst = append(dst, applicationData, 3, 3, 0, 0)
			}
			n := min(len(p), record+headerSize+recordMax-len(dst))
			dst, p = append(dst, p[:n]...), p[n:]
			if len(dst) == record+headerSize+recordMax {
				dst = d.finish(dst, record)
				record = len(dst)
			}
		}
		if took == most {
			break
		}
	}
	if len(dst) > record {
		dst = d.finish(dst, record)
	}
	return dst, took
}

// finish encrypts the record at the end of b in place.
func (d *direction) finish(b []byte, record int) []byte {
	b = append(slices.Grow(b, 1+tagSize), applicationData)
	header, plain := b[record:record+headerSize], b[record+headerSize:]
	binary.BigEndian.PutUint16(header[3:], uint16(len(plain)+tagSize))
	d.aead.Seal(plain[:0], d.next(), plain, header)
	return b[:len(b)+tagSize]
}

// Read returns data of one record, and may overwrite the rest of p.
func (r *recordCipher) Read(p []byte) (int, error) {
	if len(r.plain) == 0 {
		record, err := r.next()
		if err != nil {
			return 0, err
		}
		header, sealed := record[:headerSize], record[headerSize:]
		direct := len(sealed)-tagSize <= len(p)
		into := sealed
		if direct {
			into = p
		}
		plain, err := r.receiving.aead.Open(into[:0], r.receiving.next(), sealed, header)
		if err != nil || plain[len(plain)-1] != applicationData {
			r.broken = errRecord
			return 0, r.broken
		}
		if direct {
			return len(plain) - 1, nil
		}
		r.plain = plain[:len(plain)-1]
	}
	n := copy(p, r.plain)
	r.plain = r.plain[n:]
	return n, nil
}

// next returns the next record, which is valid until the following call.
func (r *recordCipher) next() ([]byte, error) {
	if r.broken != nil {
		return nil, r.broken
	}
	record, err := r.from.Peek(headerSize)
	if err == nil {
		size := headerSize + int(binary.BigEndian.Uint16(record[3:]))
		if size <= headerSize+tagSize || size > recordSizeMax {
			return nil, errRecord
		}
		record, err = r.from.Peek(size)
	}
	switch {
	case errors.Is(err, io.EOF) && len(record) > 0:
		return nil, io.ErrUnexpectedEOF
	case err != nil:
		return nil, err
	}
	_, err = r.from.Discard(len(record))
	return record, err
}
