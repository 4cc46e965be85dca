package console

import (
	"cmp"
	"context"
	"fmt"
	"strconv"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
)

// pool is a pool in a table.
type pool struct {
	*metav1.Pool
	Overcommit string
}

// Changing says how much of the pool's data does not have its replica count, or is empty.
func (p pool) Changing() string {
	switch {
	case p.GetCopysetsBelow() > 0:
		return "fewer " + dataShare(p.GetCopysetsBelow(), p.GetCopysets())
	case p.GetCopysetsAbove() > 0:
		return "more " + dataShare(p.GetCopysetsAbove(), p.GetCopysets())
	}
	return ""
}

// Version has the settings of the pool's form.
func (p pool) Version() version {
	orEmpty := func(n any) string {
		if text(n) == "0" {
			return ""
		}
		return text(n)
	}
	return newVersion("replicas", p.GetReplicas(), "overcommit", orEmpty(p.GetOvercommitMax()), "share", orEmpty(p.GetBackupSharePercent()), "reserve", p.GetReserveVolumes())
}

// Members has the number of disks that are removed with the pool.
func (p pool) Members() version { return newVersion("disks", p.GetChunkservers()) }

// checkPool refuses a form that has shown another state of its pool.
func (v *visit) checkPool(ctx context.Context, state func(pool) version) error {
	p, err := v.admin.ShowPool(ctx, &metav1.ShowPoolRequest{Name: v.Field("pool")})
	if err != nil {
		return err
	}
	return v.checkVersion("pool "+p.GetName(), state(pool{Pool: p}))
}

func poolsPage(ctx context.Context, v *visit) (data, error) {
	r, err := v.admin.ListPools(ctx, &metav1.ListPoolsRequest{})
	var pools []pool
	for _, p := range r.GetPools() {
		pools = append(pools, pool{p, adminapi.Overcommit(p)})
	}
	return data{"Pools": paged(v, pools), "Counts": []uint32{1, 2, 3, 5, 7}}, err
}

// poolFields returns the replica count and the overcommit limit of a form.
func (v *visit) poolFields() (replicas uint32, ratio float64, err error) {
	n, err := strconv.ParseUint(v.Field("replicas"), 10, 32)
	if err != nil {
		return 0, 0, fmt.Errorf("%q is not a replica count: choose 1, 2, 3, 5 or 7", v.Field("replicas"))
	}
	ratio, err = adminapi.ParseRatio(cmp.Or(v.Field("overcommit"), "none"))
	return uint32(n), ratio, err
}

// poolConfirmed reports whether the visitor has typed the pool's name.
func (v *visit) poolConfirmed() bool { return v.r.PostForm.Get("typed") == v.Field("pool") }

func createPool(ctx context.Context, v *visit) (string, error) {
	replicas, ratio, err := v.poolFields()
	if err != nil {
		return "", err
	}
	_, err = v.admin.CreatePool(ctx, &metav1.CreatePoolRequest{Name: v.Field("name"), Replicas: replicas, OvercommitMax: ratio, Confirmed: v.confirmed()})
	return "/pools?done=pool-created", err
}

func setPool(ctx context.Context, v *visit) (string, error) {
	if err := v.checkPool(ctx, pool.Version); err != nil {
		return "", err
	}
	replicas, ratio, err := v.poolFields()
	if err != nil {
		return "", err
	}
	q := &metav1.SetPoolRequest{Name: v.Field("pool"), Replicas: &replicas, OvercommitMax: &ratio, Force: v.poolConfirmed(), Confirmed: v.confirmed()}
	if text := v.Field("share"); text != "" {
		share, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return "", fmt.Errorf("%q is not a backup share: enter a percentage, such as 60", text)
		}
		q.BackupSharePercent = new(uint32(share))
	}
	q.ReserveVolumes = v.reserveWish()
	_, err = v.admin.SetPool(ctx, q)
	return "/pools?done=pool-set", err
}

func deletePool(ctx context.Context, v *visit) (string, error) {
	if err := v.checkPool(ctx, pool.Members); err != nil {
		return "", err
	}
	if !v.poolConfirmed() {
		return "", fmt.Errorf("nothing was changed: to confirm, type the pool name, %s", v.Field("pool"))
	}
	_, err := v.admin.DeletePool(ctx, &metav1.DeletePoolRequest{Name: v.Field("pool"), Force: true})
	return "/pools?done=pool-deleted", err
}
