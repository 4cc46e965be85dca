package cli

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// poolOut is a pool in JSON. See metav1.Pool for the fields.
type poolOut struct {
	Name                string      `json:"name"`
	UsableFreeBytes     uint64      `json:"usable_free_bytes"`
	UsableCapacityBytes uint64      `json:"usable_capacity_bytes"`
	ProvisionedBytes    uint64      `json:"provisioned_bytes"`
	OvercommitMax       float64     `json:"overcommit_max"`
	Replicas            uint32      `json:"replicas"`
	ReplicasGoal        uint32      `json:"replicas_goal"`
	Explicit            bool        `json:"explicit"`
	Zones               []string    `json:"zones"`
	Chunkservers        uint32      `json:"chunkservers"`
	Volumes             uint32      `json:"volumes"`
	Copysets            uint32      `json:"copysets"`
	CopysetsBelow       uint32      `json:"copysets_below"`
	CopysetsAbove       uint32      `json:"copysets_above"`
	Warnings            []string    `json:"warnings"`
	UsableUnknown       bool        `json:"usable_unknown,omitempty"`
	BackupSharePercent  uint32      `json:"backup_share_percent"`
	ReserveVolumes      bool        `json:"reserve_volumes,omitempty"`
	OneCopySinceUnixMs  int64       `json:"one_copy_since_unix_ms,omitempty"`
	Healing             *healingOut `json:"healing"`
}

// healingOut is how much a pool may hold and still heal, in JSON. See metav1.Healing for the fields.
type healingOut struct {
	Possible   bool   `json:"possible"`
	LimitBytes uint64 `json:"limit_bytes"`
	InUseBytes uint64 `json:"in_use_bytes"`
	Machine    string `json:"machine"`
}

var newPoolOut = converter[*metav1.Pool, poolOut]()

// poolReplicas returns a pool's replica count, with the count to which it will grow.
func poolReplicas(p *metav1.Pool) string {
	if p.GetReplicasGoal() > 0 {
		return fmt.Sprintf("%d (goal: %d)", p.GetReplicas(), p.GetReplicasGoal())
	}
	return fmt.Sprint(p.GetReplicas())
}

// writeOneCopy writes since when only one of two replicas has been current, unless that is 0.
func writeOneCopy(w io.Writer, unixMs int64) {
	if unixMs != 0 {
		writeField(w, "One copy since", adminapi.OneCopyText(unixMs))
	}
}

func (inv *invocation) printPool(p *metav1.Pool) error {
	return inv.Print(newPoolOut(p), func(w io.Writer) {
		writeField(w, "Name", p.GetName())
		usable := format.Size(p.GetUsableFree()) + " free of " + format.Size(p.GetUsableCapacity())
		if p.GetUsableUnknown() {
			usable = adminapi.Unknown
		}
		writeField(w, "Usable space", usable)
		writeField(w, "Self-healing", adminapi.HealingText(p.GetHealing(), p.GetReplicas(), nil))
		writeField(w, "Provisioned", format.Size(p.GetProvisioned()))
		writeField(w, "Overcommit", adminapi.Overcommit(p))
		writeField(w, "Replicas", poolReplicas(p))
		writeOneCopy(w, p.GetOneCopySinceUnixMs())
		writeField(w, "Zones", format.List(p.GetZones()))
		writeField(w, "Chunkservers", p.GetChunkservers())
		writeField(w, "Volumes", p.GetVolumes())
		writeField(w, "Copysets", adminapi.PoolCopysets(p))
		if p.GetReserveVolumes() {
			writeField(w, "New volumes", "reserved")
		}
		if share := p.GetBackupSharePercent(); share != 0 {
			writeField(w, "Backup share", fmt.Sprintf("%d %%", share))
		}
		for _, text := range p.GetWarnings() {
			writeField(w, "Warning", text)
		}
	})
}

func poolCommand() *cobra.Command {
	return newGroup("pool", "Manage pools and their replica counts", poolList(), poolShow(), poolCreate(), poolSet(), poolDelete())
}

func poolNames(ctx context.Context, a completionClient, _ []string) ([]string, error) {
	r, err := a.ListPools(ctx, &metav1.ListPoolsRequest{})
	return collect(r.GetPools(), (*metav1.Pool).GetName), err
}

func poolList() *cobra.Command {
	c := newCommand("list", "List pools", cobra.NoArgs, func(ctx context.Context, inv *invocation, _ []string) error {
		r, err := inv.Admin.ListPools(ctx, &metav1.ListPoolsRequest{})
		if err != nil {
			return err
		}
		out := collect(r.GetPools(), newPoolOut)
		return inv.Print(out, func(w io.Writer) {
			writeRow(w, "NAME", "USABLE FREE", "USABLE CAPACITY", "PROVISIONED", "OVERCOMMIT", "REPLICAS", "ZONES", "CHUNKSERVERS", "COPYSETS")
			for _, p := range r.GetPools() {
				unknown := p.GetUsableUnknown()
				writeRow(w, p.GetName(), adminapi.SizeText(p.GetUsableFree(), unknown), adminapi.SizeText(p.GetUsableCapacity(), unknown), format.Size(p.GetProvisioned()),
					adminapi.Overcommit(p), poolReplicas(p), len(p.GetZones()), p.GetChunkservers(), adminapi.PoolCopysets(p))
			}
		})
	})
	c.Long = c.Short + `.

A pool is a group of chunkservers with a replica count. Usable free space is
what hosts can still write, given the replicas and zones. Overcommit is the size
of the volumes as a multiple of the usable capacity.`
	c.Example = "  ashlar pool list"
	return c
}

func poolShow() *cobra.Command {
	c := newCommand("show POOL", "Show a pool", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		p, err := inv.Admin.ShowPool(ctx, &metav1.ShowPoolRequest{Name: args[0]})
		if err != nil {
			return err
		}
		return inv.printPool(p)
	})
	c.Long = c.Short + `.

Self-healing is how much data and reserved space the pool may hold, and still
rebuild all replicas after the loss of any one machine.`
	c.Example = "  ashlar pool show default"
	return c
}

// overcommitUsage is the help of --overcommit-max.
const overcommitUsage = "limit the size of all volumes to `RATIO` times the usable capacity, or none"

func poolCreate() *cobra.Command {
	q := &metav1.CreatePoolRequest{}
	var ratio string
	var c *cobra.Command
	c = newCommand("create POOL", "Create a pool", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) (err error) {
		if c.Flags().Changed("replicas") && q.GetReplicas() == 0 {
			return errors.New("--replicas 0: expected 1, 2, 3, 5 or 7")
		}
		if q.OvercommitMax, err = adminapi.ParseRatio(ratio); err != nil {
			return err
		}
		q.Name = args[0]
		var p *metav1.Pool
		err = inv.askOrWarn(ctx, harm{Answer: q.GetName()}, func(ctx context.Context, confirmed bool) (err error) {
			q.Confirmed = &confirmed
			p, err = inv.Admin.CreatePool(ctx, q)
			return err
		})
		if err != nil {
			return err
		}
		return inv.printPool(p)
	})
	c.Long = c.Short + `.

Then start chunkservers whose setting "pool" names it. A chunkserver that names
an unknown pool also creates it, with the metaserver's setting "replicas".`
	c.Example = "  ashlar pool create fast --replicas 3\n  ashlar pool create scratch --replicas 1 --overcommit-max 2"
	c.Flags().Uint32Var(&q.Replicas, "replicas", 0, "keep `N` replicas: 1, 2, 3, 5 or 7 (default: the metaserver's setting)")
	c.Flags().StringVar(&ratio, "overcommit-max", "none", overcommitUsage)
	return c
}

func poolSet() *cobra.Command {
	q := &metav1.SetPoolRequest{}
	var replicas, share uint32
	var reserve bool
	var ratio string
	var c *cobra.Command
	c = newCommand("set POOL", "Change the replica count or other settings of a pool", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			q.Name = args[0]
			if c.Flags().Changed("replicas") {
				q.Replicas = &replicas
			}
			if c.Flags().Changed("overcommit-max") {
				limit, err := adminapi.ParseRatio(ratio)
				if err != nil {
					return err
				}
				q.OvercommitMax = &limit
			}
			if c.Flags().Changed("backup-share") {
				q.BackupSharePercent = &share
			}
			if c.Flags().Changed("reserve-volumes") {
				q.ReserveVolumes = &reserve
			}
			if q.Replicas == nil && q.OvercommitMax == nil && q.BackupSharePercent == nil && q.ReserveVolumes == nil && !q.GetAcceptOneCopy() {
				return errors.New("nothing to change: specify --replicas N, --overcommit-max RATIO, --backup-share PERCENT or --reserve-volumes")
			}
			var p *metav1.Pool
			err := inv.askOrWarn(ctx, harm{Answer: q.GetName()}, func(ctx context.Context, confirmed bool) (err error) {
				q.Confirmed = &confirmed
				p, err = inv.Admin.SetPool(ctx, q)
				return err
			})
			if err != nil {
				return err
			}
			if q.Replicas != nil && p.GetCopysetsBelow()+p.GetCopysetsAbove() > 0 {
				inv.Err.Note("the copysets change in the background: see ashlar cluster tasks")
			}
			return inv.printPool(p)
		})
	c.Long = c.Short + `.

Replicas are added or deleted in the background, while I/O continues. Each needs
a zone of its own. Lowering the count reduces the number of failures that the
data survives, and requires --force. A pool that was growing by itself stays at
the count that you set.

Two replicas need the built-in etcd with voters in three zones; the third
machine needs no disks. While one of the two is away, new writes have one copy.

The overcommit limit applies when a volume is created, resized, cloned, imported
or undeleted. Existing volumes and their writes are not affected.

With --reserve-volumes, new volumes, imports and clones are reserved, unless
they are created with --reserve=false. Existing volumes are not affected.

The backup share is the part of each second in which backups, restores, exports,
imports and volume moves use the disks while hosts are busy. The default is 60.
With 100 they never pause. Running jobs follow a change within 30 seconds.`
	c.Example = "  ashlar pool set default --replicas 3\n  ashlar pool set scratch --replicas 1 --force\n  ashlar pool set default --overcommit-max 1.5\n" +
		"  ashlar pool set default --backup-share 100"
	c.Flags().Uint32Var(&replicas, "replicas", 0, "keep `N` replicas: 1, 2, 3, 5 or 7")
	c.Flags().StringVar(&ratio, "overcommit-max", "", overcommitUsage)
	c.Flags().Uint32Var(&share, "backup-share", 0, "give backups, restores and moves `PERCENT` of the time beside busy hosts: 10 to 100")
	c.Flags().BoolVar(&reserve, "reserve-volumes", false, "keep space for the whole size of each new volume")
	c.Flags().BoolVar(&q.AcceptOneCopy, "accept-one-copy", false, "allow volumes with one replica, until the pool has the zones to grow")
	c.Flags().BoolVar(&q.Force, "force", false, "confirm that replicas are deleted")
	return c
}

func poolDelete() *cobra.Command {
	q := &metav1.DeletePoolRequest{}
	c := newCommand("delete POOL", "Delete a pool that has no volumes", cobra.ExactArgs(1), func(ctx context.Context, inv *invocation, args []string) error {
		q.Name = args[0]
		if _, err := inv.Admin.DeletePool(ctx, q); err != nil {
			return err
		}
		return inv.printDeleted("pool", args[0])
	})
	c.Long = c.Short + `.

Move the pool's volumes (ashlar volume move) or purge them, then stop its
chunkservers. They are removed with the pool, and their data directories cannot
be used again.`
	c.Example = "  ashlar pool delete scratch --force"
	c.Flags().BoolVar(&q.Force, "force", false, "confirm that the pool's chunkservers are removed")
	return c
}
