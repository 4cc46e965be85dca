package setup

import (
	"context"
	"errors"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/internal/machine/disks"
	"github.com/ashlar-storage/ashlar/storage/metaclient"
)

// agentTimeout bounds each call of the disk agent, and each wait for the machine's service. It is well below agentWait.
const agentTimeout = 30 * time.Second

// AgentLock lets the disk agent change the machine's disks. No command does meanwhile.
type AgentLock struct {
	// Unlock ends the lock.
	Unlock func()
}

// LockForAgent returns ErrLocked if a command is changing the machine.
func LockForAgent(ctx context.Context) (*AgentLock, error) {
	unlock, err := LockFile(ctx, changeLockFile, 0)
	if err != nil {
		return nil, err
	}
	return &AgentLock{Unlock: unlock}, nil
}

// AddDisk is like AddDisks for one disk, with only the machine's certificate.
func (*AgentLock) AddDisk(ctx context.Context, request disks.Request, note func(format string, args ...any)) (*disks.Plan, error) {
	cluster := Cluster{NoCredentials: errors.New("the disk agent is no administrator"), Timeout: agentTimeout}
	_, plan, err := addDisks(ctx, cluster, request, note)
	return plan, err
}

// ForgetDisk stops the chunkserver of a disk, and takes the disk off the machine. It erases nothing.
func (*AgentLock) ForgetDisk(ctx context.Context, dir string) error {
	cfg, err := loadSetUpMachine(ctx)
	if err != nil {
		return err
	}
	service, err := FindService(ctx)
	if err != nil {
		return err
	}
	return dropDisk(ctx, cfg, service, machine.Disk{Dir: dir}, agentTimeout, disks.ThisHost().Forget)
}

// Dial connects to the machine's cluster with its certificate. It also returns the cluster's id, or nil if that is not known.
func Dial(cfg *machine.Config) (client *metaclient.Client, cluster []byte, err error) {
	client, err = dialCluster(cfg)
	return client, identity(cfg).State().GetClusterId(), err
}

// Passphrases returns a source that asks the machine's cluster.
func Passphrases(cfg *machine.Config, timeout time.Duration) disks.PassphraseSource {
	return fromCluster(func(ctx context.Context, q *metav1.DiskPassphraseRequest) (reply *metav1.DiskPassphraseReply, err error) {
		err = callAsMachine(ctx, cfg, timeout, func(ctx context.Context, cluster metav1.TrustClient) (err error) {
			reply, err = cluster.DiskPassphrase(ctx, q)
			return err
		})
		return reply, err
	})
}
