package worker

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/base/blockdev"
)

func TestSystemDisk(t *testing.T) {
	root := t.TempDir()
	files := map[string]string{"proc/self/mountinfo": `1 1 8:1 / / rw - ext4 /dev/sda1 rw
2 1 8:2 / /partition rw - ext4 /dev/sda2 rw
3 1 8:16 / /other rw - ext4 /dev/sdb rw
4 1 0:50 / /nas rw - nfs4 nas:/x rw
5 1 0:51 / /var rw - zfs rpool/var rw
`}
	links := map[string]string{}
	for dir, number := range map[string]string{"sda": "8:0", "sda/sda1": "8:1", "sda/sda2": "8:2", "sdb": "8:16"} {
		device := "sys/devices/pci/block/" + dir
		files[device+"/dev"] = number
		files[device+"/size"] = "1000"
		if filepath.Dir(dir) != "." {
			files[device+"/partition"] = "1"
		}
		links["sys/class/block/"+filepath.Base(dir)] = device
		links["sys/dev/block/"+number] = device
	}
	for name, text := range files {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for name, to := range links {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.Symlink(filepath.Join(root, to), path)); err != nil {
			t.Fatal(err)
		}
	}
	for url, want := range map[string]error{
		"/unmounted/backups": errSystemDisk, "/partition/backups": errSystemDisk, "/var/backups": errSystemDisk,
		"/other/backups": nil, "/nas/backups": nil, "s3://bucket/backups": nil,
	} {
		if err := checkNotOnSystemDisk(blockdev.System{Root: root}, url); !errors.Is(err, want) {
			t.Errorf("%s: %v", url, err)
		}
	}
}
