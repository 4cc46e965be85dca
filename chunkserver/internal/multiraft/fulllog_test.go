package multiraft

import (
	"testing"
	"testing/synctest"
	"time"
)

// TestLogOnAFullDisk: something else has filled the disk when the log needs another segment. What the log has can be given back, and it
// goes on in its own files, short as it is.
func TestLogOnAFullDisk(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, func(cfg *Config) { cfg.CheckpointEvery = time.Hour })
		c.found(1)
		c.leader()
		s := c.servers[1]
		for i := range 300 {
			c.propose(1, c.command(i%64, byte(i)))
		}
		space, err := s.fs.Space("/")
		if err != nil {
			t.Fatal(err)
		}
		s.fs.SetCapacity(space.Total - space.Free)
		before := s.log.Usage()
		for i := range 1500 {
			if r := c.propose(1, c.command(i%64, byte(i))); r.Status != Done {
				t.Fatalf("write %d: %+v", i, r)
			}
		}
		if now := s.log.Usage(); now.Bytes > before.Bytes || now.Newest < before.Newest+3 {
			t.Errorf("%+v became %+v: the test can not fail", before, now)
		}
	})
}
