package cli

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/storage/metaclient/metatest"
)

// limitedCluster has a volume with a limit, and one without.
type limitedCluster struct {
	metav1.UnimplementedAdminServer
	asked atomic.Pointer[metav1.LimitVolumeRequest]
}

var limitedVolume = &metav1.Volume{
	Name: "db", Limited: 0.25, Limit: &metav1.VolumeLimit{Iops: 5000, BytesPerSecond: 200 << 20, BurstMs: 60_000, Weight: 200},
}

func (c *limitedCluster) LimitVolume(_ context.Context, r *metav1.LimitVolumeRequest) (*metav1.Volume, error) {
	c.asked.Store(r)
	return &metav1.Volume{Name: r.GetName()}, nil
}

func (*limitedCluster) ShowVolume(context.Context, *metav1.ShowVolumeRequest) (*metav1.Volume, error) {
	return limitedVolume, nil
}

func (*limitedCluster) ListVolumes(context.Context, *metav1.ListVolumesRequest) (*metav1.ListVolumesReply, error) {
	return &metav1.ListVolumesReply{Volumes: []*metav1.Volume{limitedVolume, {Name: "web"}}}, nil
}

func (*limitedCluster) ShowFigures(context.Context, *metav1.ShowFiguresRequest) (*metav1.ShowFiguresReply, error) {
	return &metav1.ShowFiguresReply{
		Volumes:  []*metav1.NamedFigures{{Name: "db", Limit: limitedVolume.GetLimit(), Figures: &metav1.Figures{Limited: 0.25}}},
		Gateways: []*metav1.NamedFigures{{Name: "g1", Figures: &metav1.Figures{Limited: 0.1}}, {Name: "g2"}},
	}, nil
}

// TestLimitRequests: only the flags that are given are sent, and an invalid value sends nothing.
func TestLimitRequests(t *testing.T) {
	f := &limitedCluster{}
	meta := metatest.Serve(t, f)
	for flags, text := range map[string]string{
		"--iops 5000 --bandwidth 200MiB --burst 60s --weight 200": "iops:5000 bytes_per_second:209715200 burst_ms:60000 weight:200",
		"--bandwidth 1G/s":          "bytes_per_second:1073741824",
		"--iops none --bandwidth 0": "iops:0 bytes_per_second:0",
		"--bandwidth none":          "bytes_per_second:0",
		"--remove":                  "iops:0 bytes_per_second:0 burst_ms:1000 weight:100",
	} {
		want := &metav1.LimitVolumeRequest{}
		if err := prototext.Unmarshal([]byte(`name:"db" `+text), want); err != nil {
			t.Fatal(err)
		}
		out, _, err := run(t, meta, strings.Fields("volume limit db "+flags)...)
		if got := f.asked.Swap(nil); err != nil || !proto.Equal(got, want) || out != "Name:       db\nIOPS:       none\nBandwidth:  none\nBurst:      1s\nWeight:     100\n" {
			t.Errorf("%s: asked %v: %v\n%s", flags, got, err, out)
		}
	}
	for flags, want := range map[string]string{
		"--iops 5k": "not an IOPS limit", "--iops -1": "not an IOPS limit", "--iops=": "--iops is empty", "--bandwidth fast": "not a bandwidth limit",
		"--burst 60": "not a burst", "--burst 0s": "not a burst", "--burst 1194h": "not a burst", "--weight 0": "not a weight",
		"--weight 4294967396": "not a weight", "--remove --iops 100": "--remove resets all values",
	} {
		if _, _, err := run(t, meta, strings.Fields("volume limit db "+flags)...); err == nil || !strings.Contains(err.Error(), want) || f.asked.Load() != nil {
			t.Errorf("%s: %v", flags, err)
		}
	}
	for want, words := range map[string][]string{"db\nweb\n": {""}, "none\n": {"db", "--iops", ""}} {
		if out, err := runLine(t, append([]string{cobra.ShellCompRequestCmd, "volume", "limit", "--meta", meta}, words...)...); err != nil || !strings.HasPrefix(out, want) {
			t.Errorf("%q<TAB>: %v\n%s", words, err, out)
		}
	}
}

// TestLimitOutput: each view of a volume has its limit.
func TestLimitOutput(t *testing.T) {
	meta := metatest.Serve(t, &limitedCluster{})
	const text = "5000 IOPS, 200MiB/s, burst 60s, weight 200"
	const object = `"limit": { "iops": 5000, "bytes_per_second": 209715200, "burst_ms": 60000, "weight": 200 }`
	for line, wants := range map[string][]string{
		"limit db":         {"IOPS: 5000 Bandwidth: 200MiB/s Burst: 60s Weight: 200 At the limit: 25 % of the time"},
		"limit db -o json": {object + `, "limited": 0.25`},
		"show db":          {"Limit: " + text + " At the limit: 25 % of the time"},
		"list":             {"MAPPED TO LIMIT", "active - " + text + " web", "active - -"},
		"list -o json":     {object + " }", `"limit": null`},
		"stats db":         {"AT LIMIT LIMIT", "25 % " + text, "10 % g2"},
		"stats -o json":    {object + `, "limited": 0.25`},
	} {
		out, _, err := run(t, meta, strings.Fields("volume "+line)...)
		for _, want := range wants {
			if err != nil || !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
				t.Errorf("%s: %v, without %q:\n%s", line, err, want, out)
			}
		}
	}
}
