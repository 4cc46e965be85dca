package recordcopy

import (
	"errors"
	"io"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ashlar-storage/ashlar/storage/vfs"
	"github.com/ashlar-storage/ashlar/storage/vfs/vfstest"
)

var begin = time.Date(2026, 12, 1, 0, 5, 0, 0, time.UTC)

func at(d time.Duration, revision int64) *File {
	return &File{Time: begin.Add(d), Term: 7, Revision: revision, Content: Content{byte(revision), byte(revision >> 8)}}
}

func add(t *testing.T, d *Dir, f *File, content string) {
	t.Helper()
	if err := d.Add(f, func(w io.Writer) error { _, err := io.WriteString(w, content); return err }); err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, fs vfs.FS, l Limits) *Dir {
	t.Helper()
	d, err := Open(fs, "/data/records", l)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// TestThin has a copy every ten minutes for 40 days, and looks at what is left.
func TestThin(t *testing.T) {
	fs := vfstest.NewMem()
	limits := Limits{Hours: 24, Days: 30, Bytes: 1 << 20}
	d := open(t, fs, limits)
	n := int64(0)
	every := 10 * time.Minute
	if testing.Short() {
		every = 30 * time.Minute
	}
	for at40 := time.Duration(0); at40 < 40*24*time.Hour; at40 += every {
		n++
		add(t, d, at(at40, n), "x")
	}
	files := d.Files()
	hours, days := map[string]int{}, map[string]int{}
	for _, f := range files {
		hours[f.Time.Format("02T15")]++
		days[f.Time.Format("02T")]++
	}
	// The last day has an hour for each of its copies, the 29 before have one.
	if len(files) != 24+29 || len(days) != 30 || len(hours) != 53 || files[0].Revision != n {
		t.Errorf("%d copies of %d hours and %d days", len(files), len(hours), len(days))
	}
	if again := open(t, fs, limits).Files(); len(again) != len(files) || again[0] != files[0] || again[52] != files[52] {
		t.Errorf("after a restart: %d copies", len(again))
	}
	names, err := fs.List("/data/records")
	if err != nil || len(names) != len(files) {
		t.Errorf("%d files, %v", len(names), err)
	}
}

// TestBytes: the newest copy stays, however large it is.
func TestBytes(t *testing.T) {
	d := open(t, vfstest.NewMem(), Limits{Hours: 24, Days: 30, Bytes: 10})
	for i := range int64(5) {
		add(t, d, at(time.Duration(i)*time.Hour, i), "1234")
	}
	if f := d.Files(); len(f) != 2 || f[1].Revision != 3 {
		t.Errorf("%+v", f)
	}
	add(t, d, at(6*time.Hour, 6), strings.Repeat("x", 20))
	if f := d.Files(); len(f) != 1 || f[0].Revision != 6 || f[0].Size != 20 {
		t.Errorf("%+v", f)
	}
}

// TestNewest: after a restore terms are higher and revisions lower.
func TestNewest(t *testing.T) {
	fs := vfstest.NewMem()
	d := open(t, fs, Limits{Hours: 5, Days: 5, Bytes: 100})
	if _, _, ok := d.Newest(); ok {
		t.Error("a copy in a directory that does not exist")
	}
	add(t, d, at(time.Hour, 900), "old")
	add(t, d, &File{Time: begin, Term: 8, Revision: 3}, "new")
	f, name, ok := d.Newest()
	if !ok || f.Term != 8 || name != path.Join("/data/records", f.Name()) {
		t.Errorf("%+v %s %v", f, name, ok)
	}
}

// raised is about how far a metadata restore raises the term.
const raised = 1 << 26

// TestRestored: the last copy before a restore may have records that no later one has, so it outlasts the limits.
func TestRestored(t *testing.T) {
	lost := &File{Time: begin, Term: 800, Revision: 900}
	for name, restored := range map[string]File{
		"from a file":                  {Term: lost.Term + raised, Revision: 3},
		"from a member that lagged":    {Term: 700 + raised, Revision: 1000},
		"from a member that was stale": {Term: lost.Term + 1, Revision: 3},
	} {
		for _, limits := range []Limits{{}, {Hours: 2, Days: 2, Bytes: 100}, {Hours: 24, Days: 30, Bytes: 1}} {
			fs := vfstest.NewMem()
			d := open(t, fs, limits)
			add(t, d, at(-time.Minute, 600), "x")
			add(t, d, lost, "x")

			for day := range 5 {
				next := restored
				next.Time = begin.Add(time.Minute).AddDate(0, 0, day)
				next.Revision += int64(day)
				add(t, d, &next, "x")
				d = open(t, fs, limits)
			}

			if files := d.Files(); files[len(files)-1] != *lost {
				t.Errorf("%s, with %+v: %+v", name, limits, files)
			}
		}
	}
}

// TestRestoredOften: a series of restores does not displace the copy from before the first one, or fill the disk.
func TestRestoredOften(t *testing.T) {
	d := open(t, vfstest.NewMem(), Limits{})
	term := int64(7)
	for day := range 20 {
		var first File
		for minute := range 20 {
			f := File{Time: begin.AddDate(0, 0, day).Add(time.Duration(minute) * time.Minute), Term: term}
			add(t, d, &f, "x")
			term += raised
			if minute == 0 {
				first = f
			}
		}

		if files := d.Files(); !slices.Contains(files, first) || len(files) > 17 {
			t.Fatalf("day %d: %+v", day, files)
		}
	}
}

// TestInterrupted: a copy that did not come to its end is none, after a crash either.
func TestInterrupted(t *testing.T) {
	fs := vfstest.NewMem()
	d := open(t, fs, Limits{Bytes: 100})
	add(t, d, at(0, 1), "whole")
	lost := errors.New("lost")
	err := d.Add(at(time.Hour, 2), func(w io.Writer) error { _, _ = io.WriteString(w, "half"); return lost })
	if !errors.Is(err, lost) {
		t.Error(err)
	}
	f, err := fs.Open("/data/records/records-new.tmp", vfs.CreateMissing)
	if err != nil {
		t.Fatal(err)
	}
	f.Close()
	for _, d := range []*Dir{d, open(t, fs, Limits{})} {
		if f := d.Files(); len(f) != 1 || f[0].Revision != 1 {
			t.Errorf("%+v", f)
		}
	}
	if names, _ := fs.List("/data/records"); len(names) != 1 {
		t.Errorf("left: %v", names)
	}
}

// TestAtOnce: a copy that is made while another one is being written changes nothing of that.
func TestAtOnce(t *testing.T) {
	fs := vfstest.NewMem()
	d := open(t, fs, Limits{Hours: 5, Days: 5, Bytes: 100})
	first, second := at(time.Hour, 2), at(0, 1)
	err := d.Add(first, func(w io.Writer) error {
		_, _ = io.WriteString(w, "the first ")
		add(t, d, second, "the second one")
		_, err := io.WriteString(w, "one")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for f, want := range map[*File]string{first: "the first one", second: "the second one"} {
		file, err := fs.Open(path.Join("/data/records", f.Name()), vfs.ReadOnly)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(io.NewSectionReader(file, 0, 1<<10))
		if err != nil || string(got) != want {
			t.Errorf("%q, want %q: %v", got, want, err)
		}
		file.Close()
	}
}
