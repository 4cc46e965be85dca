package metarpc

import (
	"context"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// ExportRecoveryKey implements metav1.TrustServer. The call is audited because its reply has a secret.
func (ts *trustServer) ExportRecoveryKey(ctx context.Context, _ *metav1.ExportRecoveryKeyRequest) (*metav1.ExportRecoveryKeyReply, error) {
	t := termOf(ctx)
	seal, err := t.Credentials.ClusterKey()
	if err != nil {
		return nil, err
	}
	if !trust.CallerOf(ctx).Secure {
		return nil, apierr.New(apierr.Denied, "the recovery key is sent only over TLS: run the command as root on a metaserver's machine")
	}
	key := recoverykey.Key{Cluster: t.Topology.Cluster(), Seal: seal, Earlier: t.SealKeys.Earlier()}
	key.Disk, err = t.Credentials.ExportDiskKey(ctx)
	if err != nil {
		return nil, err
	}
	_ = t.SealKeys.Exported(metastore.WithRequest(ctx, "")) // a full etcd must not withhold the key, and the alarm stays
	return &metav1.ExportRecoveryKeyReply{Secret: key.Text(), ClusterId: key.Cluster[:], DiskKeyMissing: key.Disk == nil && t.needsDiskKey()}, nil
}
