package console

import (
	"context"
	"net/url"
	"slices"
	"strconv"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

// A list's search field, its check boxes and the buttons that turn its pages belong to one form, so the selection is sent
// with each of them. It consists of ids, because a name can pass to another volume while a page is open.

// pickedIDs returns the ids in the field "volume", sorted.
func (v *visit) pickedIDs() (ids []uint64) {
	for _, value := range v.r.Form["volume"] {
		if id, err := strconv.ParseUint(value, 10, 64); err == nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// Picked reports whether a volume is selected.
func (v *visit) Picked(id uint64) bool { return slices.Contains(v.r.Form["volume"], text(id)) }

// WithPicks returns the address of a list with the current selection.
func (v *visit) WithPicks(path string) string {
	return path + "?" + url.Values{"volume": v.r.Form["volume"]}.Encode()
}

// pickedVolumes returns the selected volumes that still exist: those in the trash, or else the others.
func (v *visit) pickedVolumes(ctx context.Context, deleted bool) ([]*metav1.Volume, error) {
	ids := v.pickedIDs()
	if len(ids) == 0 {
		return nil, nil
	}
	r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Ids: ids, Deleted: deleted})
	return slices.DeleteFunc(r.GetVolumes(), func(m *metav1.Volume) bool { return !v.Picked(m.GetId()) }), err
}

// pickedElsewhere returns the selected ones of all volumes that are not among the rows of this page.
func pickedElsewhere[Row interface{ GetId() uint64 }](v *visit, all []*metav1.Volume, shown []Row) (out []*metav1.Volume) {
	ids := v.pickedIDs()
	for _, m := range all {
		_, picked := slices.BinarySearch(ids, m.GetId())
		if picked && !slices.ContainsFunc(shown, func(row Row) bool { return row.GetId() == m.GetId() }) {
			out = append(out, m)
		}
	}
	return out
}

// From returns the value of the field "from" that leads to the page at an address of rows.
func (v *visit) From(to string) (string, error) {
	u, err := url.Parse(to)
	if err != nil {
		return "", err
	}
	return u.Query().Get("from"), nil
}
