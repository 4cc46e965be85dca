package console

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// volumeRow is a volume in the table of all volumes.
type volumeRow struct {
	*metav1.Volume
	Figures *metav1.Figures
	// Hosts are the names of the hosts that are logged in to its targets.
	Hosts []string
}

// order is a sort order for volumes: by descending value, then by name.
type order struct {
	Key, Name string
	value     func(volumeRow) float64
}

var orders = []order{
	{"name", "By name", func(volumeRow) float64 { return 0 }},
	{"size", "Largest first", func(l volumeRow) float64 { return float64(l.GetSize()) }},
	{"written", "Most written first", func(l volumeRow) float64 { return float64(l.GetAllocated()) }},
	{"iops", "Busiest first", func(l volumeRow) float64 { return adminapi.IOPS(l.Figures) }},
	{"p99", "Slowest first", func(l volumeRow) float64 { return slowness(l.Figures) }},
}

func volumes(ctx context.Context, v *visit) (data, error) {
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Brief: true})
	if err != nil {
		return nil, err
	}
	f, err := v.admin.ShowFigures(ctx, &metav1.ShowFiguresRequest{})
	if err != nil {
		return nil, err
	}
	hosts, err := v.hosts(ctx, &metav1.ListSessionsRequest{})
	if err != nil {
		return nil, err
	}
	var found []volumeRow
	figures := byID(f.GetVolumes())
	wanted := volumeSearch(v.Field("find"))
	for _, m := range r.GetVolumes() {
		if wanted(m) {
			found = append(found, volumeRow{Volume: m, Figures: figures[m.GetId()]})
		}
	}
	by := orders[max(slices.IndexFunc(orders, func(o order) bool { return o.Key == v.Field("order") }), 0)]
	slices.SortStableFunc(found, func(a, b volumeRow) int { return cmp.Compare(by.value(b), by.value(a)) })
	page := paged(v, found)
	if page.Rows, err = v.withDetails(ctx, page.Rows); err != nil {
		return nil, err
	}
	addHosts(page.Rows, hosts)
	backups := slices.ContainsFunc(page.Rows, func(m volumeRow) bool { return len(m.GetBackups()) > 0 || m.GetBackupGap() != nil })
	pools, err := v.admin.ListPools(ctx, &metav1.ListPoolsRequest{})
	return data{
		"Volumes": page, "Orders": orders, "Backups": backups, "Elsewhere": pickedElsewhere(v, r.GetVolumes(), page.Rows),
		"Pools": pools.GetPools(), "SeveralPools": len(pools.GetPools()) > 1,
	}, err
}

// withDetails replaces the brief volumes of rows with complete ones. It omits those that have been deleted meanwhile.
func (v *visit) withDetails(ctx context.Context, rows []volumeRow) (out []volumeRow, err error) {
	if len(rows) == 0 {
		return nil, nil
	}
	q := &metav1.ListVolumesRequest{}
	for _, row := range rows {
		q.Ids = append(q.Ids, row.GetId())
	}
	r, err := v.admin.ListVolumes(ctx, q)
	complete := map[uint64]*metav1.Volume{}
	for _, m := range r.GetVolumes() {
		complete[m.GetId()] = m
	}
	for _, row := range rows {
		row.Volume = complete[row.GetId()]
		if row.Volume != nil {
			out = append(out, row)
		}
	}
	return out, err
}

func addHosts(rows []volumeRow, hosts []*host) {
	at := map[string][]string{} // by target
	for _, h := range hosts {
		for _, t := range h.Targets {
			at[t] = append(at[t], h.Title())
		}
	}
	for i := range rows {
		for _, mapping := range rows[i].GetMappedTo() {
			iqn, _, _ := strings.CutLast(mapping, "/")
			for _, name := range at[iqn] {
				addOnce(&rows[i].Hosts, name)
			}
		}
	}
}

// size parses the form's size field. A bare number means bytes, so a short one is rejected as a likely mistake.
func (v *visit) size() (uint64, error) {
	if text := v.Field("size"); strings.Trim(text, "0123456789.") == "" && len(text) < len("1048576") {
		return 0, errors.New("enter the size with a unit, such as 100 GB or 1.5 TB")
	}
	n, err := format.ParseSize(v.Field("size"))
	return uint64(n), err
}

func createVolume(ctx context.Context, v *visit) (string, error) {
	n, err := v.size()
	if err != nil {
		return "", err
	}
	m, err := v.admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{Name: v.Field("name"), Size: n, Pool: v.Field("pool"), Reserve: v.reserveWish()})
	if err != nil {
		return "", err
	}
	done := "created"
	if v.exceedsPool(ctx, m) {
		done = "created-large"
	}
	return address("/bind", "name", v.Field("name"), "done", done), nil
}

// exceedsPool reports whether a new volume is known to be larger than the free space of its pool.
func (v *visit) exceedsPool(ctx context.Context, m *metav1.Volume) bool {
	r, _ := v.admin.ListPools(ctx, &metav1.ListPoolsRequest{}) // the volume exists, so a failure only loses the hint
	return !m.GetReserved() && slices.ContainsFunc(r.GetPools(), func(p *metav1.Pool) bool {
		return p.GetName() == m.GetPool() && !p.GetUsableUnknown() && p.GetUsableFree() < m.GetSize()
	})
}
