package metarpc

import (
	"bytes"
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// ExportRecoveryKey implements metav1.TrustServer. The call is audited because its reply has a secret.
func (ts *trustServer) ExportRecoveryKey(ctx context.Context, r *metav1.ExportRecoveryKeyRequest) (*metav1.ExportRecoveryKeyReply, error) {
	t := termOf(ctx)
	key, err := t.recoveryKey()
	if err != nil {
		return nil, err
	}
	if !trust.CallerOf(ctx).Secure {
		return nil, apierr.New(apierr.Denied, "the recovery key is sent only over TLS: run the command as root on a metaserver's machine")
	}
	// The export of a caller that will not confirm ends the alarms, but is no reason to take a key from a disk.
	if !r.GetConfirms() {
		saved := key.Disk
		if len(saved) > 1 {
			saved = nil
		}
		_ = t.keysSaved(ctx, saved) // a full etcd must not withhold the key, and the alarm stays
	}
	return &metav1.ExportRecoveryKeyReply{Secret: key.Text(), ClusterId: key.Cluster[:], DiskKeyMissing: ts.s.viewOf(ctx).LacksDiskKey(key.Disk)}, nil
}

// ConfirmRecoveryKey implements metav1.TrustServer.
func (*trustServer) ConfirmRecoveryKey(ctx context.Context, r *metav1.ConfirmRecoveryKeyRequest) (*metav1.ConfirmRecoveryKeyReply, error) {
	t := termOf(ctx)
	key, err := t.recoveryKey()
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(r.GetSum(), key.Sum()) {
		return nil, apierr.New(apierr.Precondition, "the file does not have the cluster's current keys: "+
			"write a new one under another name with ashlar metadata recovery-key FILE")
	}
	if err := t.keysSaved(ctx, key.Disk); err != nil {
		return nil, err
	}
	return &metav1.ConfirmRecoveryKeyReply{}, nil
}

// recoveryKey returns what a recovery key file should have.
func (t *activeTerm) recoveryKey() (recoverykey.Key, error) {
	seal, err := t.Credentials.ClusterKey()
	disk, _ := t.Credentials.DiskKeys()
	return recoverykey.Key{Cluster: t.Topology.Cluster(), Seal: seal, Earlier: t.SealKeys.Earlier(), Disk: disk}, err
}

// keysSaved notes that a file has the seal keys of this term, and some disk keys. A retry may make both changes again.
func (t *activeTerm) keysSaved(ctx context.Context, disk recoverykey.DiskKeys) error {
	ctx = metastore.WithRequest(ctx, "")
	if err := t.Credentials.DiskKeysSaved(ctx, disk); err != nil {
		return err
	}
	return t.SealKeys.Saved(ctx)
}
