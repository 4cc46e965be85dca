//go:build e2e

package hosts

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
	"github.com/ashlar-storage/ashlar/internal/testsupport/e2e"
	"github.com/ashlar-storage/ashlar/internal/testsupport/rig/cluster"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
)

// slowFills makes a fill last until its test has ended.
var slowFills = cluster.Options{Env: []string{"ASHLAR_BANDWIDTH_BYTES=65536"}}

// startOldSAN starts tgt, and returns the content of its LUN: data in every other MiB, and in the last bytes.
func startOldSAN(t *testing.T, o cluster.TGTOptions) (*cluster.TGT, []byte) {
	t.Helper()
	testenv.Need(t, "tgtd", testenv.Root)
	o.Dir = t.TempDir()
	tgt, err := cluster.StartTGT(t.Context(), o)
	e2e.Must(t, err)
	t.Cleanup(func() { e2e.Must(t, tgt.Stop()) })
	f, err := os.OpenFile(tgt.Image, os.O_WRONLY, 0)
	e2e.Must(t, err)
	content := make([]byte, o.Size)
	for offset := int64(0); offset < o.Size; offset += 2 * e2e.MiB {
		data := content[offset:min(offset+e2e.MiB, o.Size)]
		_, _ = rand.Read(data)
		_, err = f.WriteAt(data, offset)
		e2e.Must(t, err)
	}
	e2e.Must(t, f.Close())
	return tgt, content
}

func ashlar(t *testing.T, cl *cluster.Cluster, line string) string {
	t.Helper()
	return e2e.Admin(t, cl, strings.Fields(line)...)
}

func ashlarFails(t *testing.T, cl *cluster.Cluster, line string, texts ...string) {
	t.Helper()
	_, err := cl.AdminUntil(t.Context(), strings.Fields(line)...)
	if err == nil {
		t.Fatalf("ashlar %s succeeds", line)
	}
	e2e.Says(t, err.Error(), texts...)
}

// scsiHost sends single commands to a LUN.
type scsiHost struct {
	t     *testing.T
	host  *wire.Host
	block int
}

func logIn(t *testing.T, portal string, l wire.Login, lun uint16, block int) scsiHost {
	t.Helper()
	l.Initiator = e2e.HostName
	h, err := wire.Open(t.Context(), portal, l)
	e2e.Must(t, err)
	t.Cleanup(h.Close)
	h.LUN, h.Timeout = wire.LUN(lun), e2e.ToolMax
	return scsiHost{t, h, block}
}

// mapVolume gives a volume a new target, and logs in to that.
func mapVolume(t *testing.T, cl *cluster.Cluster, volume, name string, block int) scsiHost {
	t.Helper()
	target := "iqn.2026-11.dev.ashlar.test:" + name
	ashlar(t, cl, "target create "+target)
	ashlar(t, cl, "target map "+target+" "+volume+" --lun 0")
	ashlar(t, cl, "target allow "+target+" --initiator *")
	return logIn(t, cl.Portals[0], wire.Login{Target: target}, 0, block)
}

func (h scsiHost) do(cdb []byte, in int, out []byte) wire.Result {
	h.t.Helper()
	for {
		r, err := h.host.Do(cdb, in, out)
		e2e.Must(h.t, err)
		if r.Sense.Key != 6 { // a unit attention
			return r
		}
	}
}

func (h scsiHost) must(cdb []byte, in int, out []byte) []byte {
	h.t.Helper()
	r := h.do(cdb, in, out)
	e2e.Must(h.t, r.Err())
	return r.Data
}

// cdb10 returns a READ, WRITE or WRITE SAME.
func (h scsiHost) cdb10(opcode byte, offset, length int) []byte {
	cdb := []byte{opcode, 9: 0}
	binary.BigEndian.PutUint32(cdb[2:], uint32(offset/h.block))
	binary.BigEndian.PutUint16(cdb[7:], uint16(length/h.block))
	return cdb
}

func (h scsiHost) verify(offset int, want []byte) {
	h.t.Helper()
	for piece := range slices.Chunk(want, e2e.MiB) {
		if !bytes.Equal(h.must(h.cdb10(0x28, offset, len(piece)), len(piece), nil), piece) {
			h.t.Fatalf("wrong data in the %d bytes at offset %d", len(piece), offset)
		}
		offset += len(piece)
	}
}

// identity returns the page 80h, followed by the designators of the logical unit.
func (h scsiHost) identity() [][]byte {
	h.t.Helper()
	id := [][]byte{h.must([]byte{0x12, 1, 0x80, 4, 0, 0}, 1024, nil)}
	for list := h.must([]byte{0x12, 1, 0x83, 4, 0, 0}, 1024, nil)[4:]; len(list) > 0; list = list[4+int(list[3]):] {
		if list[1]&0x30 == 0 {
			id = append(id, list[:4+int(list[3])])
		}
	}
	return id
}

// copyWithin copies blocks from the start of the LUN with EXTENDED COPY. designator names the LUN.
func (h scsiHost) copyWithin(designator []byte, to, length int) {
	h.t.Helper()
	list := []byte{1: 0x18, 3: 32, 11: 28, 16: 0xe4, 48: 0x02, 51: 24, 75: 0}
	copy(list[20:], designator)
	binary.BigEndian.PutUint16(list[46:], uint16(h.block))
	binary.BigEndian.PutUint16(list[58:], uint16(length/h.block))
	binary.BigEndian.PutUint64(list[68:], uint64(to/h.block))
	h.must([]byte{0x83, 13: byte(len(list)), 15: 0}, 0, list)
}

// TestFillFromLUN migrates LUNs of tgt with their identity, and brings one back from a backup.
func TestFillFromLUN(t *testing.T) {
	cl, dir := e2e.StartCluster(t, cluster.Options{}), t.TempDir()
	chap := filepath.Join(dir, "chap")
	e2e.Must(t, os.WriteFile(chap, fmt.Appendf(nil, "user=%s\nsecret=%s\nmutual-user=%s\nmutual-secret=%s\n", chapUser, chapSecret, mutualUser, mutualSecret), 0o600))
	ashlar(t, cl, "repository add r "+dir+"/r --key-file "+dir+"/key --force")
	var shown strings.Builder
	for n, o := range e2e.Sized([]cluster.TGTOptions{{BlockSize: 512}}, []cluster.TGTOptions{
		{BlockSize: 512}, {BlockSize: 512, Thick: true}, {BlockSize: 4096}, {BlockSize: 4096, Thick: true},
	}) {
		o.Size = int64(32*e2e.MiB + 3*o.BlockSize)
		o.CHAPUser, o.CHAPSecret, o.MutualUser, o.MutualSecret = chapUser, chapSecret, mutualUser, mutualSecret
		tgt, content := startOldSAN(t, o)
		sum, name := sha256.Sum256(content), fmt.Sprint("db", n)
		identity := logIn(t, tgt.Portal, wire.Login{Target: tgt.Target, User: chapUser, Secret: chapSecret}, tgt.LUN, o.BlockSize).identity()
		check := func(h scsiHost) {
			t.Helper()
			if got := h.identity(); !slices.EqualFunc(got, identity, bytes.Equal) {
				t.Errorf("the volume has the identity %q, and the LUN %q", got, identity)
			}
			h.verify(0, content)
		}
		remove := func(target string) {
			ashlar(t, cl, "target unmap --yes iqn.2026-11.dev.ashlar.test:"+target+" "+name)
			ashlar(t, cl, "volume delete --now --with-snapshots --yes "+name) // all LUNs of tgt have one identity
		}

		ashlarFails(t, cl, "volume scan "+tgt.URL(), "initiator name is iqn.", "CHAP")
		e2e.Says(t, ashlar(t, cl, "volume scan iscsi://"+tgt.Portal+" --chap-file "+chap), tgt.URL(), "360000000000000000e00000000010001", "available")
		shown.WriteString(ashlar(t, cl, "volume create "+name+" --from "+tgt.URL()+" --keep-identity -o json --chap-file "+chap))
		host := mapVolume(t, cl, name, name, o.BlockSize)
		if n == 0 {
			ashlar(t, cl, "cluster report "+dir+"/report.tar.gz")
			shown.WriteString(e2e.Tool(t, e2e.ToolMax, "tar", "-xzOf", dir+"/report.tar.gz"))
		}
		host.copyWithin(identity[len(identity)-1], 31*e2e.MiB, 64<<10)
		copy(content[31*e2e.MiB:], content[:64<<10])
		check(host)
		e2e.Says(t, ashlar(t, cl, "volume fill --wait "+name), "volume "+name)
		e2e.Must(t, tgt.Stop())
		check(logIn(t, cl.Portals[0], wire.Login{Target: "iqn.2026-11.dev.ashlar.test:" + name}, 0, o.BlockSize))
		if after, err := os.ReadFile(tgt.Image); err != nil || sha256.Sum256(after) != sum {
			t.Errorf("the source has changed (%v)", err)
		}

		ashlar(t, cl, "backup create --wait "+name)
		remove(name)
		ashlar(t, cl, "backup restore "+name+"@latest --keep-identity --wait"+[]string{" --live", ""}[n%2])
		check(mapVolume(t, cl, name, name+"-restored", o.BlockSize))
		remove(name + "-restored")
	}

	shown.WriteString(ashlar(t, cl, "cluster audit -o json") + ashlar(t, cl, "cluster events -o json"))
	logs, err := filepath.Glob(filepath.Join(cl.Dir(), "log", "*.log"))
	if err != nil || len(logs) == 0 {
		t.Fatalf("no logs (%v)", err)
	}
	for _, name := range logs {
		text, err := os.ReadFile(name)
		e2e.Must(t, err)
		shown.Write(text)
	}
	for line := range strings.Lines(shown.String()) {
		if strings.Contains(line, chapSecret) || strings.Contains(line, mutualSecret) {
			t.Errorf("a secret is in %.300q", line)
		}
	}
}

// TestFillGuardsItsLUN disturbs the source of a fill in each way that tgt allows.
func TestFillGuardsItsLUN(t *testing.T) {
	cl := e2e.StartCluster(t, slowFills)
	tgt, content := startOldSAN(t, cluster.TGTOptions{Size: 256 * e2e.MiB})
	oldHost := func() scsiHost { return logIn(t, tgt.Portal, wire.Login{Target: tgt.Target}, tgt.LUN, 512) }
	awaitFill := func(texts ...string) {
		t.Helper()
		var out string
		testenv.Poll{Limit: 3 * e2e.ToolMax, Every: e2e.PauseLimit / 4, Details: func() string { return out }}.Eventually(t, fmt.Sprint("the fill says ", texts), func() bool {
			out = ashlar(t, cl, "volume fill db")
			return !slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(out, text) })
		})
	}
	unfilled := len(content)
	verifyUnfilled := func() {
		t.Helper()
		unfilled -= 16 * e2e.MiB
		logIn(t, cl.Portals[0], wire.Login{Target: "iqn.2026-11.dev.ashlar.test:db"}, 0, 512).verify(unfilled, content[unfilled:][:4096])
	}

	old := oldHost()
	register := func(key byte) { old.must([]byte{0x5f, 6, 8: 24, 9: 0}, 0, []byte{15: key, 23: 0}) }
	register(7)
	ashlarFails(t, cl, "volume create db --from "+tgt.URL(), "key 0x7")
	register(0)
	ashlar(t, cl, "volume create db --from "+tgt.URL())
	mapVolume(t, cl, "db", "db", 512)
	verifyUnfilled()
	read, write := old.do(old.cdb10(0x28, 0, 512), 512, nil), old.do(old.cdb10(0x2a, 0, 512), 0, make([]byte, 512))
	if read.Status != wire.ReservationConflict || write.Status != wire.ReservationConflict {
		t.Errorf("the old host's READ: %v, and its WRITE: %v", read.Err(), write.Err())
	}
	ashlarFails(t, cl, "volume scan --release "+tgt.URL(), "db")
	awaitFill("running", "%") // the copy begins after the fingerprint

	t.Log("tgtd restarts")
	e2e.Must(t, tgt.Stop())
	awaitFill("stalled", "cannot connect")
	e2e.AwaitProblem(t, cl, e2e.ToolMax, tgt.URL())
	e2e.Must(t, tgt.Start(t.Context()))
	verifyUnfilled()
	awaitFill("running")

	t.Log("another LUN takes the address")
	setSerial := func(serial string) {
		_, err := tgt.Admin(t.Context(), strings.Fields("--mode logicalunit --op update --tid 1 --lun 1 --params scsi_sn="+serial)...)
		e2e.Must(t, err)
	}
	setSerial("other")
	awaitFill("stopped", "another serial number")
	ashlarFails(t, cl, "volume fill db --wait", "ashlar volume fill db --continue")
	e2e.Must(t, tgt.Stop())
	e2e.Must(t, tgt.Start(t.Context()))
	ashlar(t, cl, "volume fill db --continue")
	verifyUnfilled()
	awaitFill("running")

	t.Log("the old host sends WRITE SAME, which tgt lets pass")
	old = oldHost()
	old.must(old.cdb10(0x41, 0, 512), 0, bytes.Repeat([]byte{1}, 512))
	awaitFill("stopped")

	t.Log("the way back")
	ashlar(t, cl, "target unmap --yes iqn.2026-11.dev.ashlar.test:db db")
	ashlar(t, cl, "volume delete --now --yes db")
	e2e.Says(t, ashlar(t, cl, "volume scan --release "+tgt.URL()), "no longer reserved")
	old.must(old.cdb10(0x2a, 0, 512), 0, content[:512])
	old.verify(0, content)
}
