package console

import (
	"context"
	"crypto/sha256"
	"crypto/x509"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// pinnedClient carries visitors' tokens and passwords. Its identity has no certificate and no token: it only verifies the
// metaservers.
type pinnedClient struct {
	*metaclient.Client
	identity *trust.Identity
}

// trusted returns the client that may carry visitors' tokens and passwords.
func (c *Console) trusted(ctx context.Context) (*metaclient.Client, error) {
	if client := c.signed.Load(); client != nil {
		client.Learn(c.own.Addresses())
		return client.Client, nil
	}
	authorities, err := c.authorities(ctx)
	switch {
	case status.Code(err) == codes.Unauthenticated:
		return nil, status.Error(codes.FailedPrecondition, "the console does not know the cluster's certificate authority: start it with a viewer's context (--context)")
	case err != nil:
		return nil, err
	case len(authorities) == 0:
		return nil, status.Error(codes.Unauthenticated, "this cluster is open and has no users: close it with ashlar cluster init, or start the console with --anonymous")
	}
	id := trust.Invited(&trust.Invitation{Authority: pinOf(authorities)})
	client, err := metaclient.Dial(c.own.Addresses()[:1], metaclient.Options{Identity: id})
	if err != nil {
		return nil, err
	}
	client.Learn(c.own.Addresses())
	if !c.signed.CompareAndSwap(nil, &pinnedClient{client, id}) {
		err = client.Close()
	}
	return c.signed.Load().Client, err
}

// authorities returns the cluster's certificate authorities. Once one is known, they come only from the machine's files or
// from a metaserver that the known one vouches for.
func (c *Console) authorities(ctx context.Context) ([][]byte, error) {
	client := c.own
	switch id, signed := c.o.Identity, c.signed.Load(); {
	case id.Machine().ID != "": // the machine's daemons keep the files current
		err := id.Reload()
		return id.State().GetAuthorities(), err
	case signed != nil && (id == nil || id.Dir() != ""): // not a user's identity, so own may connect without TLS
		client = signed.Client
	}
	r, err := client.Trust().ShowTrust(ctx, &metav1.ShowTrustRequest{})
	return r.GetTrust().GetAuthorities(), err
}

// followAuthority stops trusting a certificate authority that a rotation has replaced, whose key may have been stolen.
// After an error the console keeps the one that it knows.
func (c *Console) followAuthority(ctx context.Context) {
	authorities, err := c.authorities(ctx)
	if err != nil || len(authorities) == 0 {
		return
	}
	pin := pinOf(authorities)
	c.o.Identity.Pin(pin)
	c.anonymous.Pin(pin)
	if signed := c.signed.Load(); signed != nil {
		signed.identity.Pin(pin)
	}
}

// pinOf returns the authority to expect, whose successors are accepted too. It is the one that signs or, until a rotation
// ends, its predecessor: a metaserver may not have renewed its certificate yet.
func pinOf(authorities [][]byte) [sha256.Size]byte {
	if signer, err := x509.ParseCertificate(authorities[0]); err == nil {
		for _, der := range authorities[1:] {
			if old, err := x509.ParseCertificate(der); err == nil && signer.CheckSignatureFrom(old) == nil {
				return trust.Sum(der)
			}
		}
	}
	return trust.Sum(authorities[0])
}
