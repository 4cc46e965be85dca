package setup

import (
	"context"
	"crypto/hmac"
	"errors"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// Init creates the cluster's certificate authority if there is none, and obtains a certificate with all roles for the
// named machine. The caller saves it. cluster is a plaintext connection. If mixed is set, a new cluster is left mixed
// instead of closed.
func Init(ctx context.Context, cluster metav1.TrustClient, sealKey []byte, name string, mixed bool) (*trust.Request, *metav1.JoinReply, error) {
	r, err := trust.NewRequest(name)
	if err != nil {
		return nil, nil, err
	}
	q := &metav1.InitRequest{Machine: r.CertificateRequest, Mixed: mixed}
	for _, role := range trust.Roles { // the metaserver role already permits everything
		q.Roles = append(q.Roles, string(role))
	}
	q.Proof = trust.RequestProof(sealKey, q)
	reply, err := cluster.Init(ctx, q)
	if err != nil {
		return nil, nil, err
	}
	if !hmac.Equal(reply.GetProof(), trust.ReplyProof(sealKey, reply)) {
		return nil, nil, errors.New("the response is not from a metaserver with this seal key, so nothing was saved: check --meta")
	}
	if !hmac.Equal(reply.GetAddressesProof(), trust.AddressesProof(sealKey, reply)) { // the daemons will learn them over TLS
		reply.Addresses = &metav1.ClusterAddresses{ClusterId: reply.GetTrust().GetClusterId()}
	}
	return r, reply, nil
}
