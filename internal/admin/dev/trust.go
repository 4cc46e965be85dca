package dev

import (
	"context"
	"fmt"
	"io"
	"path/filepath"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/cli"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// identityDir is the directory with the certificate that all daemons of a dev cluster share.
func (o *options) identityDir() string { return filepath.Join(o.dir, "identity") }

func (o *options) sealKeyFile() string { return filepath.Join(o.dir, "seal.key") }

// dial returns a client that presents the certificate of the cluster's machine, if there is one.
func (o *options) dial() (*metaclient.Client, error) {
	id, err := trust.Open(o.identityDir(), trust.Metaserver, nil)
	if err != nil {
		return nil, err
	}
	return metaclient.Dial(o.metaAddresses(), metaclient.Options{Identity: id})
}

// initAuthority creates the cluster's certificate authority and a certificate for its daemons, unless an earlier run
// did. A failure is fatal only with --closed.
func initAuthority(ctx context.Context, o *options, stderr io.Writer) error {
	if id, err := trust.Open(o.identityDir(), trust.Metaserver, nil); err != nil || id.Certified() {
		return err
	}
	client, err := metaclient.Dial(o.metaAddresses(), metaclient.Options{})
	if err != nil {
		return err
	}
	defer client.Close() //nolint:errcheck // no data can be lost
	j := cli.Joiner{Name: "dev", Dir: o.identityDir()}
	switch _, err = j.Init(ctx, client.Trust(), o.sealKeyFile(), !o.closed); {
	case err == nil:
	case o.closed || ctx.Err() != nil:
		return fmt.Errorf("create the certificate authority: %w", messageOnly(err))
	default:
		fmt.Fprintf(stderr, "ashlar dev: the daemons run without TLS: %v\n", messageOnly(err))
	}
	return nil
}

// closeCluster closes the cluster if --closed is set. If the cluster is closed, it prints how to access it.
func closeCluster(ctx context.Context, cluster metav1.TrustClient, o *options, stderr io.Writer) error {
	r, err := cluster.ShowTrust(ctx, &metav1.ShowTrustRequest{})
	if err == nil && o.closed {
		r, err = cluster.SetTrust(ctx, &metav1.SetTrustRequest{Access: metav1.Access_ACCESS_CLOSED.Enum(), Force: true})
	}
	if r.GetTrust().GetAccess() == metav1.Access_ACCESS_CLOSED {
		fmt.Fprintf(stderr, "ashlar dev: the cluster is closed; to use commands, run: export ASHLAR_IDENTITY_DIR=%q\n", o.identityDir())
	}
	return err
}
