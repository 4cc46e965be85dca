package console

import (
	"testing"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
)

func TestProse(t *testing.T) {
	v := &visit{health: &metav1.ClusterStatusReply{Chunkservers: []*metav1.Chunkserver{
		{Id: 4, Location: &metav1.DiskLocation{Machine: "m2", Dir: "/srv/d1", Device: "/dev/sdb"}},
	}}}
	actions := []*metav1.Action{
		{Command: "disk remove", Arguments: []string{"/srv/my disk", "--force"}},
		{Command: "later command", Arguments: []string{"--flag", "7"}},
	}
	for text, want := range map[string]string{
		"Run ashlar disk remove '/srv/my disk' --force on m2.":              "Run [command ashlar disk remove '/srv/my disk' --force] on m2.",
		"Try ashlar later command --flag 7.":                                "Try [command ashlar later command --flag 7].",
		"Start m1 (systemctl start ashlar; journalctl -u ashlar says why).": "Start m1 ([command systemctl start ashlar]; [command journalctl -u ashlar] says why).",
		"See ashlar cluster salvage --lost 1,4":                             "See [command ashlar cluster salvage --lost 1,4]",
		"Run ashlar machine remove m2.example. Then wait.":                  "Run [command ashlar machine remove m2.example]. Then wait.",
		"Run ashlar disk remove 3 --unknown 5.":                             "Run ashlar disk remove 3 --unknown 5.",
		"Run ashlar disk add /dev/sdc.":                                     "Run [command ashlar disk add /dev/sdc].",
		"Seen 2026-12-28T13:53:11Z, 2026-12-28 13:54:13 (UTC).":             "Seen [time 2026-12-28 13:53:11 UTC], [time 2026-12-28 13:54:13 UTC].",
		"Use multipath (docs/hosts.md).":                                    "Use multipath ([file /usr/share/doc/ashlar/docs/hosts.md]).",
		"Chunkserver 4 is down, not chunkserver 41. Start chunkserver 4.":   "[link Chunkserver 4 (m2 /dev/sdb)] is down, not chunkserver 41. Start chunkserver 4.",
		"Check disk 4 on m2.":                                               "Check [link disk 4] on m2.",
		"Chunkserver 4 (m2:/srv/d1) is slow.":                               "[link Chunkserver 4] (m2:/srv/d1) is slow.",
	} {
		got := ""
		for _, p := range v.Prose(text, actions) {
			if p.Kind == "" {
				got += p.Text
			} else {
				got += "[" + p.Kind + " " + p.Text + "]"
			}
		}
		if got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
}
