package site

import (
	"context"
	"fmt"
	"strconv"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

var pools = &kind{
	section: "pools", noun: "pool", doc: "The pools, by name.", name: nameForm, command: "ashlar pool",
	fields: []field{
		{key: "replicas", form: oneOf("1", "2", "3", "5", "7"), doc: "The number of replicas. Only ashlar pool set lowers it."},
		{key: "overcommit-max", form: ratioForm, initial: none, doc: "The limit on the size of all volumes, as a multiple of the usable capacity."},
		{key: "backup-share", form: numberForm(10, 100), initial: "60", doc: "The percentage of the time that backups and moves get beside busy hosts."},
		{key: "reserve-volumes", form: boolForm, initial: "false", doc: "Whether new volumes are reserved."},
	},
	list: func(ctx context.Context, c *Cluster, s *section) error {
		r, err := c.Admin.ListPools(ctx, &metav1.ListPoolsRequest{})
		for _, p := range r.GetPools() {
			o := s.add(p.GetName(), values{
				"overcommit-max": ratioText(p.GetOvercommitMax()), "backup-share": fmt.Sprint(p.GetBackupSharePercent()),
				"reserve-volumes": fmt.Sprint(p.GetReserveVolumes()),
			})
			if p.GetReplicasGoal() == 0 { // a count in the file would end the pool's growth
				o.values["replicas"] = fmt.Sprint(p.GetReplicas())
			}
		}
		return err
	},
	create: func(ctx context.Context, c *call) error {
		if _, err := c.Admin.CreatePool(ctx, &metav1.CreatePoolRequest{Name: c.name, Replicas: uint32(c.values.number("replicas"))}); err != nil {
			return err
		}
		delete(c.changed, "replicas")
		return updatePool(ctx, c)
	},
	update: updatePool,
	remove: func(ctx context.Context, c *call) error {
		return errOf(c.Admin.DeletePool(ctx, &metav1.DeletePoolRequest{Name: c.name}))
	},
}

func updatePool(ctx context.Context, c *call) error {
	if len(c.changed) == 0 {
		return nil
	}
	ratio, _ := adminapi.ParseRatio(c.values["overcommit-max"]) // the form has checked it
	return errOf(c.Admin.SetPool(ctx, &metav1.SetPoolRequest{
		Name:               c.name,
		Replicas:           ifChanged(c, "replicas", uint32(c.values.number("replicas"))),
		OvercommitMax:      ifChanged(c, "overcommit-max", ratio),
		BackupSharePercent: ifChanged(c, "backup-share", uint32(c.values.number("backup-share"))),
		ReserveVolumes:     ifChanged(c, "reserve-volumes", c.values.isTrue("reserve-volumes")),
	}))
}

var ratioForm = or(none, &form{schema: schema{"type": "number"}, bare: true, parse: func(s string) (string, error) {
	ratio, err := adminapi.ParseRatio(s)
	return ratioText(ratio), err
}})

func ratioText(ratio float64) string {
	if ratio == 0 {
		return none
	}
	return strconv.FormatFloat(ratio, 'f', -1, 64)
}
