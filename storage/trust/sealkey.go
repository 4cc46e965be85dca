package trust

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// SealKeySize is the size of the key for secrets in etcd, in bytes.
const SealKeySize = 32

// ParseSealKey reads the key from the content of a seal-key-file: 32 bytes, or 64 hexadecimal digits with or without white space around them.
func ParseSealKey(file []byte) ([]byte, error) {
	if len(file) == SealKeySize {
		return file, nil
	}
	text := bytes.TrimSpace(bytes.TrimPrefix(file, []byte("\uFEFF"))) // some editors write a byte order mark
	if len(text) != hex.EncodedLen(SealKeySize) {
		return nil, fmt.Errorf("a seal key is %d bytes or %d hexadecimal digits (create one with: openssl rand -hex %d)",
			SealKeySize, hex.EncodedLen(SealKeySize), SealKeySize)
	}
	key := make([]byte, SealKeySize)
	if _, err := hex.Decode(key, text); err != nil {
		return nil, errors.New("the seal key contains characters that are not hexadecimal digits")
	}
	return key, nil
}

// CheckSealKeyMode returns an error if all users of the machine may read the file with a seal key.
func CheckSealKeyMode(path string) error {
	if info, err := os.Stat(path); err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o004 != 0 {
		return fmt.Errorf("all users of this machine can read the seal key, which makes them administrators: run chmod o-rwx %s", path)
	}
	return nil
}

// RequestProof returns the MAC that proves that a request for a cluster's first certificate comes from a holder of the
// seal key.
func RequestProof(sealKey []byte, r *metav1.InitRequest) []byte {
	m := r.GetMachine()
	return proof(sealKey, fmt.Appendf(nil, "request %q %x %d %q %t", m.GetName(), m.GetRequest(), m.GetTimeUnixMs(), r.GetRoles(), r.GetMixed()))
}

// ReplyProof is like RequestProof for the reply.
func ReplyProof(sealKey []byte, r *metav1.JoinReply) []byte {
	s := r.GetTrust()
	return proof(sealKey, fmt.Appendf(nil, "reply %x %x %d %d %q", r.GetCertificate(), s.GetAuthorities(), s.GetRevision(), s.GetAccess(), s.GetRemoved()))
}

// AddressesProof is like ReplyProof for the addresses in the reply.
func AddressesProof(sealKey []byte, r *metav1.JoinReply) []byte {
	text := fmt.Appendf(nil, "addresses %x %q", r.GetCertificate(), r.GetAddresses().GetMetaservers())
	for _, m := range r.GetAddresses().GetMachines() {
		text = fmt.Appendf(text, " %q %q %q %q %q %d %t", m.GetId(), m.GetName(), m.GetAddress(), m.GetMetaservers(), m.GetEtcd(), m.GetChangedUnixMs(), m.GetConfirmed())
	}
	return proof(sealKey, text)
}

func proof(key, text []byte) []byte {
	h := hmac.New(sha256.New, key)
	_, _ = h.Write(text) // it never fails
	return h.Sum(nil)
}
