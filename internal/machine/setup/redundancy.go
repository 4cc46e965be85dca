package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/machine"
	"github.com/ashlar-storage/ashlar/storage/alarm"
)

const (
	// growthWait is how long a new machine waits for the cluster to add its etcd member, and to raise the number of
	// replicas. The cluster does both later too.
	growthWait = 30 * time.Second
	// replicasSafe is the number of replicas, and of etcd members, that survive the loss of one.
	replicasSafe = 3
)

// clusterState is what a machine with the role metaserver can see of its cluster.
type clusterState struct {
	status *metav1.ClusterStatusReply
	// pools are those with chunkservers.
	pools []*metav1.Pool
}

func readCluster(ctx context.Context, admin metav1.AdminClient) (*clusterState, error) {
	pools, err := admin.ListPools(ctx, &metav1.ListPoolsRequest{})
	if err != nil {
		return nil, callError(err)
	}
	s, err := admin.ClusterStatus(ctx, &metav1.ClusterStatusRequest{})
	if err != nil {
		return nil, callError(err)
	}
	return &clusterState{s, slices.DeleteFunc(pools.GetPools(), func(p *metav1.Pool) bool { return p.GetChunkservers() == 0 })}, nil
}

// awaitUse waits until the cluster uses the machine, and returns the cluster's state then.
func (r *run) awaitUse(ctx context.Context, admin metav1.AdminClient, cfg *machine.Config) (*clusterState, error) {
	var c *clusterState
	wait := func(ctx context.Context, check func() error) error {
		return await(ctx, func() error {
			next, err := readCluster(ctx, admin)
			if err != nil {
				return err
			}
			c = next
			return check()
		})
	}
	if err := wait(ctx, func() error { return c.uses(cfg, !r.journal.Join) }); err != nil {
		return nil, r.withLog(err)
	}
	growing, cancel := context.WithTimeout(ctx, growthWait)
	defer cancel()
	_ = wait(growing, func() error { // the result describes whatever has been reached
		if r.journal.Join && slices.ContainsFunc(c.pools, awaitsReplicas) && c.alarm(alarm.Young) != nil {
			return errors.New("the status has no advice yet")
		}
		return c.grown(cfg)
	})
	return c, nil
}

// uses returns nil if the machine's chunkservers are up. A new cluster must also be ready for volumes.
func (c *clusterState) uses(cfg *machine.Config, isNew bool) error {
	state, err := machine.Status(cfg)
	if err != nil {
		return err
	}
	for _, d := range cfg.Disks {
		if !slices.ContainsFunc(c.status.GetChunkservers(), func(s *metav1.Chunkserver) bool {
			return s.GetAddress() == state.Daemon(d.Name()).GetAddress() && s.GetState() != metav1.ChunkserverState_CHUNKSERVER_STATE_DOWN && s.GetCapacity() > 0
		}) {
			return fmt.Errorf("the cluster has no heartbeat from the chunkserver of %s", d.Dir)
		}
	}
	due := func(p *metav1.Pool) bool { return p.GetCopysets() == 0 && len(p.GetZones()) >= int(p.GetReplicas()) }
	if isNew && (c.status.GetCopysetsWithoutQuorum() > 0 || slices.ContainsFunc(c.pools, due)) {
		return errors.New("the copysets are not ready for volumes: ashlar status says why")
	}
	return nil
}

// grown returns nil unless the cluster is about to become more redundant by itself.
func (c *clusterState) grown(cfg *machine.Config) error {
	if cfg.RunsEtcd() && len(c.status.GetMetaservers()) >= replicasSafe && c.etcdVoters() < replicasSafe {
		return errors.New("etcd is adding members")
	}
	for _, p := range c.pools {
		if p.GetReplicasGoal() > 0 && p.GetReplicas() < replicasSafe && len(p.GetZones()) >= replicasSafe {
			return errors.New("a pool is about to add replicas")
		}
	}
	return nil
}

// awaitsReplicas reports whether a pool has one replica, and no administrator has chosen that.
func awaitsReplicas(p *metav1.Pool) bool { return p.GetReplicas() == 1 && p.GetReplicasGoal() > 0 }

// alarm returns the first alarm of a kind, or nil.
func (c *clusterState) alarm(k *alarm.Kind) *metav1.Alarm {
	for _, a := range c.status.GetAlarms() {
		if a.GetId() == k.ID {
			return a
		}
	}
	return nil
}

// nextStep returns the status's first step towards redundancy, as lines of Result.Next.
func (c *clusterState) nextStep() []string {
	steps := c.alarm(alarm.NoRedundancy).GetSteps()
	if len(steps) == 0 {
		return nil
	}
	step := steps[0]
	lines := []string{cmp.Or(step.GetCaption(), step.GetText())}
	for _, a := range step.GetActions() {
		if line := action.Line(a.GetCommand(), a.GetArguments()); !strings.Contains(lines[0], line) {
			lines = append(lines, "  "+line)
		}
	}
	if strings.Contains(step.GetText(), action.MachineToken.Plain()) {
		lines = append(lines, "You need no new token if you still have an unused join command from the first machine's setup.")
	}
	return lines
}

// etcdVoters returns the number of responding etcd members that have a vote.
func (c *clusterState) etcdVoters() (n int) {
	for _, m := range c.status.GetEtcd() {
		if m.GetAnswers() && !m.GetLearner() {
			n++
		}
	}
	return n
}

// redundancy says which failures the cluster survives now.
func (c *clusterState) redundancy(cfg *machine.Config) string {
	var parts []string
	single := false
	for _, p := range c.pools {
		var text string
		switch replicas, zones := int(p.GetReplicas()), len(p.GetZones()); {
		case replicas == 1 && p.GetReplicasGoal() == 0:
			text = "none: data has one replica"
			single = true
		case replicas == 1 && zones >= replicasSafe:
			text = "none yet: the pool is about to go to three replicas (see ashlar status)"
			single = true
		case replicas == 1:
			text = fmt.Sprintf("none: data has one replica until there are disks in three zones (now %d)", zones)
			if zones == 2 && cfg.RunsEtcd() {
				text += ", or you choose two replicas"
			}
			single = true
		case zones < replicas:
			text = fmt.Sprintf("reduced: %d replicas need as many zones, and %d are up", replicas, zones)
		case p.GetCopysetsBelow() > 0 || c.status.GetCopysetsDegraded() > 0:
			text = fmt.Sprintf("%d replicas, once the cluster has copied the data (see ashlar cluster tasks)", replicas)
		default:
			text = fmt.Sprintf("%d replicas, each in another zone", replicas)
		}
		if len(c.pools) > 1 {
			text = "pool " + p.GetName() + ": " + text
		}
		parts = append(parts, text)
	}
	switch voters := c.etcdVoters(); {
	case !cfg.RunsEtcd():
	case voters >= replicasSafe:
		parts = append(parts, fmt.Sprintf("metadata on %d machines", voters))
	case !single:
		parts = append(parts, "the metadata is not redundant until three etcd members are up")
	}
	return strings.Join(parts, "; ")
}

// addRedundancy adds the cluster's redundancy and the next step towards it to a result, if this machine can find them out quickly.
func addRedundancy(ctx context.Context, cfg *machine.Config, result *Result) {
	client, err := dialCluster(cfg)
	if err != nil {
		return
	}
	defer client.Close() //nolint:errcheck // nothing to flush
	ctx, cancel := context.WithTimeout(ctx, dialMax)
	defer cancel()
	if c, err := readCluster(ctx, client.Admin()); err == nil {
		result.Redundancy = c.redundancy(cfg)
		result.Next = append(result.Next, c.nextStep()...)
	}
}
