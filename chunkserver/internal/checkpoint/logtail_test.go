package checkpoint

import "testing"

func TestLogTail(t *testing.T) {
	var small LogTail
	for i := uint64(1); i <= 2000; i++ {
		small.Add(i, 100)
	}
	if got := small.Index(1500, 1024, 16<<20); got != 476 {
		t.Errorf("by entries: cut at %d", got)
	}
	if got := small.Index(100, 1024, 16<<20); got != 0 {
		t.Errorf("less than the tail: cut at %d", got)
	}
	var big LogTail
	for i := uint64(1); i <= 100; i++ {
		big.Add(i, 1<<20)
	}
	if got := big.Index(100, 1024, 16<<20); got != 84 {
		t.Errorf("by bytes: cut at %d", got)
	}
	if got := big.Index(50, 1024, 16<<20); got > 50 {
		t.Errorf("cut at %d, applied is 50", got)
	}
}

func TestLogTailUpto(t *testing.T) {
	var l LogTail
	for i := uint64(1); i <= 200; i++ {
		l.Add(i, 100)
	}
	for _, c := range []struct {
		first, needed uint64
		reclaim, all  bool
		want          uint64
	}{
		{1, 200, false, false, 0},
		{1, 200, true, false, 150 - shortEntries},
		{1, 20, true, false, 20},
		{1, 200, false, true, 150}, // it keeps the oldest segment
		{1, 140, false, true, 140}, // a voter that barely lags needs no raft snapshot
		{141, 140, false, true, 150},
		{100, 200, true, true, 150},
	} {
		if got := l.Upto(150, c.first, c.needed, 1024, 16<<20, TruncateOptions{Reclaim: c.reclaim, All: c.all}); got != c.want {
			t.Errorf("%+v: cut at %d", c, got)
		}
	}
}

// TestNoTail: the log is truncated as far as the live voters allow.
func TestNoTail(t *testing.T) {
	var l LogTail
	for needed, want := range map[uint64]uint64{200: 150, 140: 140} {
		if got := l.Upto(150, 1, needed, 1024, 16<<20, TruncateOptions{Reclaim: true, NoTail: true}); got != want {
			t.Errorf("the voters have %d: truncated up to %d", needed, got)
		}
	}
}
