package metarpc

import (
	"bytes"
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/auth"
	"github.com/ashlar-storage/ashlar/metaserver/internal/clusterview"
	"github.com/ashlar-storage/ashlar/storage/trust"
)

// CreateDiskKey implements metav1.TrustServer.
func (ts *trustServer) CreateDiskKey(ctx context.Context, r *metav1.CreateDiskKeyRequest) (*metav1.CreateDiskKeyReply, error) {
	t := termOf(ctx)
	if cluster := t.Topology.Cluster(); len(r.GetClusterId()) > 0 && !bytes.Equal(r.GetClusterId(), cluster[:]) {
		return nil, apierr.New(apierr.Invalid, "the key is of cluster %.16x, but this is cluster %v: use its recovery key file", r.GetClusterId(), cluster)
	}
	q := auth.DiskKeyRequest{Verified: r.GetVerified(), Unsaved: r.GetUnsaved(), InUse: t.needsDiskKey(), Disks: ts.s.viewOf(ctx).ReportedKeys()}
	if len(r.GetSecret()) > 0 {
		q.Keys = append(recoverykey.DiskKeys{r.GetSecret()}, r.GetEarlierSecrets()...)
	}
	stored, err := t.Credentials.CreateDiskKey(ctx, q)
	if err != nil {
		return nil, err
	}
	return &metav1.CreateDiskKeyReply{Created: stored != nil, Unverified: stored != nil && stored.Unverified}, nil
}

// DiskPassphrase implements metav1.TrustServer. The call is audited because its reply has a secret.
func (ts *trustServer) DiskPassphrase(ctx context.Context, r *metav1.DiskPassphraseRequest) (*metav1.DiskPassphraseReply, error) {
	t := termOf(ctx)
	roles, err := t.joinRoles(ctx, &metav1.CheckJoinRequest{Secret: r.GetSecret(), Request: r.GetRequest()})
	if err == nil && !slices.Contains(roles, trust.Chunkserver) {
		err = apierr.New(apierr.Denied, "only a machine with the role chunkserver gets the passphrase of a disk: "+
			"join with a token for that role, from ashlar machine token")
	}
	if err != nil {
		return nil, ts.s.o.Identity.Refuse(new(trust.CallerOf(ctx)), "DiskPassphrase", err)
	}
	keys, unsaved := t.Credentials.DiskKeys()
	switch {
	case !recoverykey.ValidDiskUUID(r.GetUuid()):
		return nil, apierr.New(apierr.Invalid, "%.64q is not a UUID in lower case: use the one that cryptsetup luksUUID prints", r.GetUuid())
	case keys != nil:
		all := keys.Passphrases(r.GetUuid())
		return &metav1.DiskPassphraseReply{Secret: all[0], EarlierSecrets: all[1:], Unsaved: unsaved && len(keys) > 1}, nil
	case t.needsDiskKey():
		return nil, auth.ErrDiskKeyMissing
	}
	return nil, apierr.New(apierr.Precondition, "the cluster has no disk key: if it has encrypted this disk, "+
		"restore the key from the recovery key file with ashlar metadata restore-disk-key FILE")
}

// needsDiskKey reports whether a disk of the cluster is encrypted with a disk key.
func (t *activeTerm) needsDiskKey() bool {
	return clusterview.NeedDiskKey(t.Topology.View().Chunkservers)
}
