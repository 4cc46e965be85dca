package setup

import (
	"context"
	"slices"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/recoverykey"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
)

// The passphrase of an encrypted disk is derived from the cluster's disk key. A machine asks its cluster for it. Only one
// that creates or recovers a cluster has the disk key itself, because it needs its disks before a metaserver runs. It keeps
// the key in a file until the cluster has it.

// fromCluster returns a source that makes one successful call for each disk, because each call is audited.
func fromCluster(call func(context.Context, *metav1.DiskPassphraseRequest) (*metav1.DiskPassphraseReply, error)) disks.PassphraseSource {
	known := map[string]*metav1.DiskPassphraseReply{}
	return func(ctx context.Context, uuid string) (disks.Passphrases, error) {
		if known[uuid] == nil {
			reply, err := call(ctx, &metav1.DiskPassphraseRequest{Uuid: uuid})
			if err != nil {
				return disks.Passphrases{}, callError(err)
			}
			known[uuid] = reply
		}
		reply := known[uuid]
		return disks.Passphrases{Current: reply.GetSecret(), Earlier: reply.GetEarlierSecrets(), Unsaved: reply.GetUnsaved()}, nil
	}
}

// createDiskKey makes a running cluster encrypt its new disks.
func createDiskKey(ctx context.Context, cluster metav1.TrustClient) error {
	_, err := cluster.CreateDiskKey(ctx, &metav1.CreateDiskKeyRequest{})
	return callError(err)
}

const saveRecoveryKey = `This is the cluster's first encrypted disk, and the recovery key files that you have saved do not open it. ` +
	`Write a new one with "ashlar metadata recovery-key FILE", keep it outside the cluster, ` +
	`and check that copy with "ashlar metadata recovery-key --verify FILE".`

// handOverKey gives the pending keys, if there are any, to the cluster. Those of a new cluster are in no saved file.
func (r *run) handOverKey(ctx context.Context, cluster metav1.TrustClient) error {
	keys, err := r.host.PendingKey()
	if keys == nil || err != nil {
		return err
	}
	table, err := r.host.ReadTable()
	if err != nil {
		return err
	}
	request := &metav1.CreateDiskKeyRequest{Secret: keys[0], EarlierSecrets: keys.Earlier(), Unsaved: r.journal.Recovery == nil}
	request.Verified = slices.ContainsFunc(table.Disks, func(e disks.Entry) bool { return e.Encrypted })
	if _, err := cluster.CreateDiskKey(ctx, request); err != nil {
		return callError(err)
	}
	return r.host.SetPendingKey(nil)
}

// chooseDiskKey sets the source of passphrases for a machine that creates or joins a cluster, and checks that it opens the
// named disks.
func (r *run) chooseDiskKey(ctx context.Context, p *plan) (err error) {
	if r.Token != nil {
		r.host.Source = fromCluster(func(ctx context.Context, request *metav1.DiskPassphraseRequest) (reply *metav1.DiskPassphraseReply, err error) {
			err = r.callAsJoiner(ctx, p, "", func(ctx context.Context, cluster metav1.TrustClient, secret string, kept []byte) (err error) {
				request.Secret = secret
				request.Request = kept
				reply, err = cluster.DiskPassphrase(ctx, request)
				return err
			})
			return reply, err
		})
		return r.host.CheckKeys(ctx, r.Disks)
	}
	if r.journal != nil {
		p.diskKey, err = r.host.PendingKey()
	}
	if p.diskKey == nil && r.Encrypt != nil && *r.Encrypt {
		p.diskKey = recoverykey.DiskKeys{recoverykey.NewDiskKey()}
	}
	r.host.Source = disks.DerivedFrom(p.diskKey)
	return err
}

// prepareDiskKey makes sure that there is a disk key, if the plan needs one.
func (r *run) prepareDiskKey(ctx context.Context, p *plan) error {
	if r.Token == nil {
		return r.host.SetPendingKey(p.diskKey)
	}
	if !p.disks.NeedsNewKey() {
		return nil
	}
	err := r.callAsJoiner(ctx, p, "", func(ctx context.Context, cluster metav1.TrustClient, _ string, _ []byte) error {
		return createDiskKey(ctx, cluster)
	})
	if err == nil {
		r.warn(saveRecoveryKey)
	}
	return err
}
