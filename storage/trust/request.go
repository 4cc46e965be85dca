package trust

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// Request is a private key with the request for its certificate.
type Request struct {
	*metav1.CertificateRequest
	key []byte // PKCS #8
}

// NewRequest generates a private key and a certificate request for a machine.
func NewRequest(name string) (*Request, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("trust: %w", err)
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, fmt.Errorf("trust: %w", err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("trust: %w", err)
	}
	return &Request{&metav1.CertificateRequest{Name: name, Request: der, TimeUnixMs: time.Now().UnixMilli()}, private}, nil
}

// keptRequest is the content of requestFile.
type keptRequest struct {
	// Invitation is the SecretSum of the invitation.
	Invitation string `json:"invitation"`
	Request    []byte `json:"request"`
	Key        []byte `json:"key"`
}

// RequestFor is like NewRequest for an invitation, which is valid for only one request. It stores the request in the
// directory of the Identity, so that a retried join sends the same one.
func RequestFor(v *Invitation, dir, name string) (*Request, error) {
	r, err := NewRequest(name)
	if err != nil {
		return nil, err
	}
	return r, locked(dir, func(dir *node) error {
		var kept keptRequest
		text, err := dir.read(requestFile)
		if err == nil && json.Unmarshal(text, &kept) == nil && kept.Invitation == SecretSum(v.Secret) {
			r.Request, r.key = kept.Request, kept.Key
			return nil
		}
		if text, err = json.Marshal(keptRequest{SecretSum(v.Secret), r.GetRequest(), r.key}); err != nil {
			return fmt.Errorf("trust: %w", err)
		}
		return dir.write(requestFile, text, 0o600)
	})
}

// Save writes the reply to a request into the directory of an Identity. Daemons pick it up within FollowEvery.
//
// Daemons may run as a user other than root, so files that root writes get the owner of the directory, and a new
// directory gets the owner of its parent.
func (r *Request) Save(dir string, reply *metav1.JoinReply) error {
	var text []byte
	for _, der := range append([][]byte{reply.GetCertificate()}, reply.GetLineage()...) {
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: r.key})...)
	return locked(dir, func(dir *node) error {
		if k := reply.GetSealKey(); len(k) > 0 {
			if err := dir.write(sealFile, []byte(hex.EncodeToString(k)+"\n"), 0o600); err != nil {
				return err
			}
		}
		if err := dir.write(machineFile, text, 0o600); err != nil {
			return err
		}
		if err := saveAddresses(dir, reply.GetAddresses(), reply.GetTrust()); err != nil {
			return err
		}
		return saveState(dir, reply.GetTrust()) // last, because the other files are ignored without it
	})
}
