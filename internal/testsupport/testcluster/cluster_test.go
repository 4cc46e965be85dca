package testcluster

import (
	"bytes"
	"crypto/rand"
	"testing"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/testsupport/simnet"
	"github.com/ashlar-storage/ashlar/internal/testsupport/testenv"
	"github.com/ashlar-storage/ashlar/metaserver"
)

// volume is an attached volume, and what it must contain.
type volume struct {
	t    *testing.T
	host *Host
	want []byte
}

func newVolume(t *testing.T, c *Cluster) *volume {
	t.Helper()
	c.CreateVolume("data", 1<<30)
	v := &volume{t: t, host: c.Attach("data"), want: make([]byte, 256<<10)}
	v.write()
	return v
}

func (v *volume) write() {
	v.t.Helper()
	rand.Read(v.want)
	if _, err := v.host.WriteAt(v.want, 0); err != nil {
		v.t.Fatal(err)
	}
}

func (v *volume) verify() {
	v.t.Helper()
	got := make([]byte, len(v.want))
	if _, err := v.host.ReadAt(got, 0); err != nil {
		v.t.Fatal(err)
	}
	if !bytes.Equal(got, v.want) {
		v.t.Fatal("the volume has other data than was written")
	}
}

func TestRoundTrip(t *testing.T) {
	t.Parallel()
	open := Default()
	open.Open = true
	for name, cfg := range map[string]Config{"closed": Default(), "open": open} {
		t.Run(name, func(t *testing.T) {
			Test(t, cfg, func(t *testing.T, c *Cluster) {
				if got := c.AwaitHealthy(time.Minute).GetAccess(); got != name {
					t.Errorf("the cluster is %s", got)
				}
				v := newVolume(t, c)
				v.host.Use(c.Gateways[1])
				v.verify()
			})
		})
	}
}

func TestTwoClusters(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	simnet.Test(t, func(t *testing.T) {
		cfg := Small()
		first := newVolume(t, New(t, cfg))
		cfg.Site = 1
		second := newVolume(t, New(t, cfg))
		first.verify()
		second.verify()
	})
}

func TestKillEachDaemon(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	Test(t, Default(), func(t *testing.T, c *Cluster) {
		v := newVolume(t, c)
		for _, d := range c.Daemons() {
			d.Kill()
			v.verify()
			v.write()
			d.Start()
			d.AwaitReady()
			c.AwaitHealthy(time.Minute)
		}
		v.verify()
	})
}

// A killed metaserver cannot resign, so its successor has to wait for the lease.
func TestKillIsAbrupt(t *testing.T) {
	t.Parallel()
	Test(t, Config{Metaservers: 2}, func(t *testing.T, c *Cluster) {
		failover := func(end func(*Daemon)) time.Duration {
			old := c.Active()
			began := time.Now()
			end(old.Daemon)
			c.Active()
			took := time.Since(began)
			old.Start()
			old.AwaitReady()
			return took
		}
		if took := failover((*Daemon).Stop); took > 2*time.Second {
			t.Errorf("the failover after a stop took %v", took)
		}
		if took := failover((*Daemon).Kill); took < 3*time.Second || took > 8*time.Second {
			t.Errorf("the failover after a kill took %v", took)
		}
	})
}

func TestPowerCutOfAllMachines(t *testing.T) {
	t.Parallel()
	Test(t, Default(), func(t *testing.T, c *Cluster) {
		v := newVolume(t, c)
		for _, m := range c.Machines {
			m.PowerOff()
		}
		c.Etcd.Stop()
		time.Sleep(time.Minute)
		c.Etcd.Start()
		for _, m := range c.Machines {
			m.PowerOn()
		}
		v.verify()
		c.AwaitHealthy(time.Minute)
	})
}

func TestPartition(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	Test(t, Default(), func(t *testing.T, c *Cluster) {
		v := newVolume(t, c)
		c.Machines[0].Partition()
		v.write()
		c.AwaitAlarm("chunkserver-down", time.Minute)
		if active := c.Active(); active != c.Metaservers[1] {
			t.Errorf("%s is active", active.Name)
		}
		c.Heal()
		c.AwaitHealthy(time.Minute)
		v.host.Use(c.Gateways[0])
		v.verify()
	})
}

func TestSlowDisks(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	const delay = 2 * time.Second
	Test(t, Default(), func(t *testing.T, c *Cluster) {
		v := newVolume(t, c)
		v.want = v.want[:4096]
		c.Etcd.SetWriteDelay(delay)
		for _, s := range c.Chunkservers {
			s.Disk.SetSyncDelay(delay)
		}
		const writes = 20
		began := time.Now()
		for range writes {
			v.write()
		}
		if mean := time.Since(began) / writes; mean < delay || mean > 3*delay {
			t.Errorf("a write took %v on average", mean)
		}
		c.CreateVolume("other", 1<<30)
		c.Chunkservers[0].Kill()
		c.Chunkservers[0].Start()
		v.verify()
		c.Etcd.SetWriteDelay(0)
		for _, s := range c.Chunkservers {
			s.Disk.SetSyncDelay(0)
		}
		c.AwaitHealthy(10 * time.Minute)
	})
}

func TestFullDisks(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	cfg := Small()
	cfg.DiskSize = 512 << 20
	Test(t, cfg, func(t *testing.T, c *Cluster) {
		v := newVolume(t, c)
		for _, s := range c.Chunkservers {
			if err := s.Disk.Fill(0); err != nil {
				t.Fatal(err)
			}
		}
		c.AwaitAlarm("disk-full", time.Minute)
		v.verify()
		for _, s := range c.Chunkservers {
			if err := s.Disk.Unfill(); err != nil {
				t.Fatal(err)
			}
		}
		v.write()
		c.AwaitHealthy(time.Minute)
	})
}

func TestFailedDiskIsRebuilt(t *testing.T) {
	testenv.Slow(t)
	t.Parallel()
	cfg := Default()
	cfg.Metaserver = func(m *metaserver.Config) { m.RecoverAfter = time.Minute }
	Test(t, cfg, func(t *testing.T, c *Cluster) {
		v := newVolume(t, c)
		s := c.Chunkservers[0]
		s.Disk.SetFailed(true)
		v.write()
		c.AwaitAlarm("disk-failed", 2*time.Minute)
		s.LoseDisk()
		s.Start()
		c.AwaitStatus("the rebuild", 15*time.Minute, func(s *metav1.ClusterStatusReply) bool {
			return s.GetChunkservers()[0].GetCopysets() == 0 && s.GetCopysetsDegraded() == 0
		})
		c.Chunkservers[1].Kill()
		v.verify()
	})
}

func TestDamage(t *testing.T) {
	t.Parallel()
	Test(t, Small(), func(t *testing.T, c *Cluster) {
		v := newVolume(t, c)
		time.Sleep(time.Second) // the followers apply the write after the host has its response
		for _, s := range c.Chunkservers {
			s.Stop()
			if blocks, err := s.Disk.Damage(v.want[:16]); blocks != 1 || err != nil {
				t.Fatalf("damaged %d blocks on %s: %v", blocks, s.Name, err)
			}
		}
		for _, s := range c.Chunkservers {
			s.Start()
		}
		if _, err := v.host.ReadAt(make([]byte, 4096), 0); err == nil {
			t.Error("a block that is damaged on all disks was read")
		}
		v.write()
		v.verify()
	})
}

func TestSetClock(t *testing.T) {
	var m Machine
	before := m.Now()
	m.SetClock(-20 * 365 * 24 * time.Hour)
	after := m.Now()
	if passed := after.Sub(before); passed < 0 || passed > time.Hour {
		t.Errorf("the monotonic clock has moved by %v", passed)
	}
	if step := after.Round(0).Sub(before); (step - m.ClockAhead()).Abs() > time.Hour {
		t.Errorf("the wall clock has moved by %v", step)
	}
}
