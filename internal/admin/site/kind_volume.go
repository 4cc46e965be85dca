package site

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/control/labels"
)

var volumes = &kind{
	section: "volumes", noun: "volume", doc: "The volumes, by name. None is ever deleted.", name: nameForm, command: "ashlar volume",
	needs: []string{"pools"}, ifFixed: "use another name for a new volume. Only ashlar volume move changes the pool",
	fields: []field{
		{key: "size", form: sizeForm(512, 1<<50), required: true, doc: "The size, such as 100GiB. It can only grow."},
		{key: "pool", form: nameForm, initial: "default", fixed: true, refers: "pools", doc: "The pool. Only ashlar volume move changes it."},
		{key: "reserve", form: boolForm, doc: "Whether space is kept for the whole volume. By default, the pool decides."},
		{key: "block-size", form: oneOf("512", "4096"), initial: "512", fixed: true, doc: "The logical block size."},
		{key: "chunk-size", form: sizeForm(64<<10, 256<<20), initial: "16MiB", fixed: true, doc: "The chunk size, a power of two."},
		{key: "stripe-unit", form: sizeForm(4<<10, 256<<20), fixed: true, doc: "The contiguous bytes of a stripe in one chunk. The default is the chunk size."},
		{key: "stripe-count", form: numberForm(1, 64), initial: "1", fixed: true, doc: "The number of chunks in a stripe."},
		{key: "iops", form: or(none, numberForm(100, 1<<40)), initial: none, doc: "The limit in commands per second."},
		{key: "bandwidth", form: or(none, sizeForm(10<<20, 1<<50)), initial: none, doc: "The limit in bytes per second, such as 200MiB."},
		{key: "burst", form: durationForm(time.Second, time.Hour), initial: adminapi.DefaultBurst, doc: "For how long the unused part of a limit is saved."},
		{key: "weight", form: numberForm(1, 10000), initial: fmt.Sprint(adminapi.DefaultWeight), doc: "The share of a busy chunkserver, relative to other volumes."},
		{key: "labels", form: labelsForm, doc: "The labels, as KEY: VALUE."},
	},
	list:  listVolumes,
	check: checkVolume,
	create: func(ctx context.Context, c *call) error {
		v := c.values
		_, err := c.Admin.CreateVolume(ctx, &metav1.CreateVolumeRequest{
			Name: c.name, Size: v.number("size"), Pool: v["pool"], Labels: v.labels(), Reserve: ifChanged(c, "reserve", v.isTrue("reserve")),
			LogicalBlock: uint32(v.number("block-size")), ChunkSize: uint32(v.number("chunk-size")),
			StripeUnit: uint32(v.number("stripe-unit")), StripeCount: uint32(v.number("stripe-count")),
		})
		if err != nil {
			return err
		}
		return limitVolume(ctx, c)
	},
	update: func(ctx context.Context, c *call) error {
		for _, step := range []func(context.Context, *call) error{reserveVolume, resizeVolume, limitVolume, labelVolume} {
			if err := step(ctx, c); err != nil {
				return err
			}
		}
		return nil
	},
}

func listVolumes(ctx context.Context, c *Cluster, s *section) error {
	r, err := c.Admin.ListVolumes(ctx, &metav1.ListVolumesRequest{})
	for _, v := range r.GetVolumes() {
		if v.GetState() == metav1.VolumeState_VOLUME_STATE_DELETING {
			continue
		}
		l := v.GetLimit()
		o := s.add(v.GetName(), values{
			"size": sizeText(v.GetSize()), "pool": v.GetPool(), "reserve": fmt.Sprint(v.GetReserved()),
			"block-size": fmt.Sprint(v.GetLogicalBlock()), "chunk-size": sizeText(uint64(v.GetChunkSize())),
			"stripe-unit": sizeText(uint64(v.GetStripeUnit())), "stripe-count": fmt.Sprint(v.GetStripeCount()),
			"iops": adminapi.NewLimitFields(l).IOPS, "bandwidth": limitText(l.GetBytesPerSecond()),
			"burst":  durationText(cmp.Or(time.Duration(l.GetBurstMs())*time.Millisecond, time.Second)),
			"weight": fmt.Sprint(cmp.Or(l.GetWeight(), adminapi.DefaultWeight)),
		})
		if v.GetStripeUnit() == v.GetChunkSize() {
			o.implied = "stripe-unit"
		}
		o.hasSnapshots = v.GetSnapshots() > 0
		o.foreign = v.GetWork().GetKind() == "standby"
		for key, value := range v.GetLabels() {
			o.values[labelPrefix+key] = value
			o.foreign = o.foreign || labels.OfPlatform(key)
		}
	}
	return err
}

// limitText formats a size that is 0 for no limit.
func limitText(bytes uint64) string {
	if bytes == 0 {
		return none
	}
	return sizeText(bytes)
}

func checkVolume(p *planner, want, have *object) {
	v := want.values
	if err := labels.Check(v.labels()); err != nil {
		p.at(want, "labels", "%v", err)
	}
	block := cmp.Or(v.number("block-size"), 512)
	if have != nil {
		block = have.values.number("block-size")
	}
	limited := func(key string) bool {
		if !v.has(key) && have != nil && !p.prune {
			return have.values[key] != none
		}
		return v.number(key) != 0
	}
	if v.duration("burst") > time.Second && !limited("iops") && !limited("bandwidth") {
		p.at(want, "burst", "burst also needs a limit in iops or bandwidth")
	}
	chunk := cmp.Or(v.number("chunk-size"), 16<<20)
	switch {
	case have != nil && v.number("size") < have.values.number("size"):
		p.at(want, "size", "it has %s, and a volume cannot shrink: correct the size in the file", have.values["size"])
	case v.number("size")%block != 0:
		p.at(want, "size", "the size must be a multiple of %d bytes: specify it with a unit, such as 10GiB", block)
	case chunk&(chunk-1) != 0:
		p.at(want, "chunk-size", "the chunk size must be a power of two")
	case have == nil && v.has("stripe-unit") && chunk%v.number("stripe-unit") != 0:
		p.at(want, "stripe-unit", "the stripe unit must divide the chunk size")
	}
}

func reserveVolume(ctx context.Context, c *call) error {
	if !c.changed["reserve"] {
		return nil
	}
	return errOf(c.Admin.ReserveVolume(ctx, &metav1.ReserveVolumeRequest{Name: c.name, Reserve: c.values.isTrue("reserve")}))
}

func resizeVolume(ctx context.Context, c *call) error {
	if !c.changed["size"] {
		return nil
	}
	v, err := c.Admin.ResizeVolume(ctx, &metav1.ResizeVolumeRequest{Name: c.name, Size: c.values.number("size"), Confirmed: &c.confirmed})
	c.Pending(v.GetPendingGateways(), nil)
	return err
}

func limitVolume(ctx context.Context, c *call) error {
	q := &metav1.LimitVolumeRequest{
		Name: c.name, Iops: ifChanged(c, "iops", c.values.number("iops")), BytesPerSecond: ifChanged(c, "bandwidth", c.values.number("bandwidth")),
		BurstMs: ifChanged(c, "burst", uint32(c.values.duration("burst").Milliseconds())), Weight: ifChanged(c, "weight", uint32(c.values.number("weight"))),
	}
	if q.Iops == nil && q.BytesPerSecond == nil && q.BurstMs == nil && q.Weight == nil {
		return nil
	}
	v, err := c.Admin.LimitVolume(ctx, q)
	c.Pending(v.GetPendingGateways(), nil)
	return err
}

func labelVolume(ctx context.Context, c *call) error {
	q := &metav1.LabelVolumeRequest{Name: c.name, Set: map[string]string{}}
	for key := range c.changed {
		switch label, ok := strings.CutPrefix(key, labelPrefix); {
		case ok && c.values.has(key):
			q.Set[label] = c.values[key]
		case ok:
			q.Remove = append(q.Remove, label)
		}
	}
	if len(q.Set)+len(q.Remove) == 0 {
		return nil
	}
	v, err := c.Admin.LabelVolume(ctx, q)
	if note := v.GetScheduleNote(); note != "" {
		c.Note("%s", note)
	}
	return err
}

// labelPrefix begins the key of a label among the values.
const labelPrefix = "labels."

func (v values) labels() map[string]string {
	out := map[string]string{}
	for key, value := range v {
		if key, ok := strings.CutPrefix(key, labelPrefix); ok {
			out[key] = value
		}
	}
	return out
}

// compareLabels returns the labels that change. Those of a platform's driver are not pruned.
func compareLabels(want, have values, prune bool) (out []Difference) {
	all := have.labels()
	maps.Copy(all, want.labels())
	for _, label := range slices.Sorted(maps.Keys(all)) {
		key := labelPrefix + label
		differs := want.has(key) != have.has(key) || want[key] != have[key]
		if differs && (want.has(key) || prune && !labels.OfPlatform(label)) {
			out = append(out, Difference{key, have[key], want[key]})
		}
	}
	return out
}
