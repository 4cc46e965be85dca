package daemon

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestCheckConfig(t *testing.T) {
	file := filepath.Join(t.TempDir(), "c.yaml")
	for _, c := range []struct {
		role       Role
		text, want string
		starts     bool
	}{
		{Chunkserver, "capacity-bytes: 2T\nreserve-bytes: 10G\nscrub:\n  interval: 7d\n", "<nil>", true},
		{Metaserver, "trash-keep: 7d\n", "<nil>", true},
		{Gateway, "# the defaults\n", "<nil>", true},
		{Chunkserver, "dir: " + t.TempDir() + "/new/disk\n", "<nil>", true},
		{Chunkserver, "dir: /dev/shm/new/disk\n", "<nil>", true},
		{Chunkserver, "\n", "c.yaml is empty", true},
		{Chunkserver, "dir: ~\n", `c.yaml:1: key "dir": ~ is not a home directory`, true},
		{Chunkserver, "dir: /srv/disk\u00a0\n", "c.yaml:1: the line has an invisible character (U+00A0)", true},
		{Chunkserver, "dir: ~/disk\n", `c.yaml:1: key "dir": "~/disk" begins with ~`, false},
		{Metaserver, "seal-key-file: $HOME/key\n", "only a shell expands", false},
		{Chunkserver, "dir: /dev/null\n", "a directory on a mounted disk", false},
		{Chunkserver, "dir: /dev/sdzz\n", "names a device", false},
		{Etcd, "dir: " + file + "\n", "is a file, not a directory", false},
		{Metaserver, "dir: " + file + "/below\n", "is below a file", false},
		{Gateway, "metaservers: a:7400 b:7400\n", "separate them with commas", false},
		{Metaserver, "etcd: [http://a:2379; http://b:2379]\n", "separate them with commas", false},
	} {
		if err := os.WriteFile(file, []byte(c.text), 0o600); err != nil {
			t.Fatal(err)
		}
		cmd := Command(c.role)
		cmd.SetArgs([]string{"--config", file, "--check-config"})
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		if err := cmd.Execute(); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%q: %v, want %s", c.text, err, c.want)
		}
		if _, err := c.role.Load(file, nil); (err == nil) != c.starts {
			t.Errorf("%q at the start: %v", c.text, err)
		}
	}
}
