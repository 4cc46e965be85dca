package apply

import (
	"testing"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/ashlar-storage/ashlar/chunkserver/internal/copyset"
	"github.com/ashlar-storage/ashlar/storage/layout"
	"github.com/ashlar-storage/ashlar/storage/raftlog"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

// TestCopyVerdicts compares copies with a block that was the content from entry 20 to 40. The log has the entries 1 to 50, of term 1.
func TestCopyVerdicts(t *testing.T) {
	log, err := raftlog.Open(vfstest.NewMem(), "log", raftlog.Options{Identity: [16]byte{1}, SegmentSize: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = log.Close() })
	u := raftlog.Update{Copyset: 7}
	for i := range uint64(50) {
		u.Entries = append(u.Entries, &raftpb.Entry{Index: new(i + 1), Term: new(uint64(1))})
	}
	err = log.Append([]raftlog.Update{u})
	if err != nil {
		t.Fatal(err)
	}
	c := &Content{}
	c.log, _ = log.Group(7)
	c.view.Store(copyset.New(nil, 0, 0).View())

	at := func(written, applied uint64) Copy {
		return Copy{At: Position{Index: applied, Term: 1}, Span: Span{written, applied}}
	}
	for name, x := range map[string]struct {
		copy  Copy
		exact bool
		want  verdict
	}{
		"lagging, with the write":     {at(20, 20), true, sameVersion},
		"ahead, unchanged":            {at(20, 60), true, sameVersion},
		"without the write":           {at(10, 19), true, otherVersion},
		"before an upper bound":       {at(10, 19), false, unproven},
		"written later":               {at(41, 45), true, unproven},
		"no position, no index":       {Copy{}, true, unproven},
		"no position, in the span":    {Copy{From: 20, Through: 40}, true, sameVersion},
		"no position, ahead":          {Copy{From: 40, Through: 41}, true, unproven},
		"another entry at that index": {Copy{At: Position{Index: 30, Term: 2}, Span: Span{20, 30}}, true, unproven},
		"another salvage":             {Copy{At: Position{Index: 60, Term: 1, Salvage: 1}, Span: Span{20, 60}}, true, unproven},
	} {
		x.copy.Data = blocks(1, 5)
		d := Damage{crc: layout.CRC(x.copy.Data), span: Span{20, 40}, exact: x.exact}
		if got := c.judge(d, copyRequest{}, &x.copy); got != x.want {
			t.Errorf("%s: verdict %d, want %d", name, got, x.want)
		}
		d.crc++
		if got := c.judge(d, copyRequest{}, &x.copy); got != otherVersion {
			t.Errorf("%s, with another checksum: verdict %d", name, got)
		}
	}
}
