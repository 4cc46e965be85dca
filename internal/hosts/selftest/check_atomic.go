package selftest

import (
	"errors"
	"fmt"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// atomicChecks check COMPARE AND WRITE, which ESXi calls ATS.
func atomicChecks() map[string]targetCheck {
	return map[string]targetCheck{
		"ats": {
			Area: "ATS", Title: "COMPARE AND WRITE", Want: "writes if the data is equal; otherwise 0E/1D/00 and no write",
			Advice: "VMFS locks the whole datastore with reservations instead, and heartbeats fail.", Writes: true, Run: compareAndWrite,
		},
		"ats limit": {
			Area: "ATS", Title: "page B0h, maximum compare and write length", Want: "1 block or more", Advice: "ESXi does not use ATS.",
			Run: func(p *Probe) (string, error) {
				b, err := p.VPD(0xb0)
				if err != nil || len(b) < 6 || b[5] == 0 {
					return "", fmt.Errorf("0 blocks: %w", orGood(err))
				}
				return fmt.Sprintf("%d blocks", b[5]), nil
			},
		},
		"ats race": {
			Area: "ATS", Title: "COMPARE AND WRITE of two hosts at once", Want: "exactly one of them wins, 200 times",
			Advice: "Two hosts hold one lock: the datastore will be damaged.", Writes: true, Run: atsRace,
		},
		"ats heartbeat": {
			Area: "ATS", Title: "heartbeat under load", Want: "each below 8 s, no false miscompare",
			Advice: "ESXi loses the datastore when a heartbeat takes 8 s or miscompares.", Writes: true, Run: atsHeartbeat,
		},
	}
}

// compareWrite sends COMPARE AND WRITE for one block of the allowed range.
func compareWrite(p *Probe, h *wire.Host, off int, old, want byte) (wire.Result, error) {
	cdb := RW16(0x89, 0, p.At(off), 0)
	cdb[13] = 1
	return h.Do(cdb, 0, append(filledBytes(p.BlockLen, old), filledBytes(p.BlockLen, want)...))
}

// swap runs compareWrite and reports whether the block held the old value. Any outcome other than success or a
// miscompare is an error.
func swap(p *Probe, h *wire.Host, off int, old, want byte) (bool, error) {
	r, err := compareWrite(p, h, off, old, want)
	switch {
	case err != nil:
		return false, err
	case r.Err() == nil:
		return true, nil
	case r.Status == wire.CheckCondition && r.Sense == wire.Sense{Key: 0x0e, ASC: 0x1d}:
		return false, nil
	}
	return false, mustSupport("COMPARE AND WRITE", r.Err())
}

func compareAndWrite(p *Probe) (string, error) {
	if err := p.WriteAt(0, filledBytes(p.BlockLen, 1)); err != nil {
		return "", err
	}
	if won, err := swap(p, p.Host, 0, 1, 2); err != nil || !won {
		return "", fmt.Errorf("equal data miscompares: %w", orGood(err))
	}
	if won, err := swap(p, p.Host, 0, 1, 3); err != nil || won {
		return "", fmt.Errorf("different data compares as equal: %w", orGood(err))
	}
	b, err := p.ReadAt(0, p.BlockLen)
	if err != nil || b[0] != 2 || b[len(b)-1] != 2 {
		return "", fmt.Errorf("the block has unexpected content: %w", orGood(err))
	}
	return "wrote when equal, 0E/1D/00 when not", nil
}

func atsRace(p *Probe) (string, error) {
	other, err := p.OpenOther()
	if err != nil {
		if other, err = p.Open(); err != nil {
			return "", err
		}
	}
	if err := p.WriteAt(0, filledBytes(p.BlockLen, 0)); err != nil {
		return "", err
	}
	type outcome struct {
		won bool
		err error
	}
	for i := range 200 {
		old := byte(0)
		mine := byte(2*i + 1)
		yours := byte(2*i + 2)
		b, err := p.ReadAt(0, p.BlockLen)
		if err != nil {
			return "", err
		}
		old = b[0]
		if old == mine || old == yours {
			mine += 100
			yours += 100
		}
		c := make(chan outcome, 1)
		go func() {
			won, err := swap(p, other, 0, old, yours)
			c <- outcome{won, err}
		}()
		won, err := swap(p, p.Host, 0, old, mine)
		o := <-c
		if err := errors.Join(err, o.err); err != nil {
			return "", err
		}
		if won == o.won {
			return "", fmt.Errorf("round %d: expected one winner, but both hosts report success=%v", i+1, won)
		}
	}
	return "200 rounds", nil
}

// atsHeartbeat swaps a block 20 times a second while two paths write.
func atsHeartbeat(p *Probe) (string, error) {
	if err := p.WriteAt(0, filledBytes(p.BlockLen, 0)); err != nil {
		return "", err
	}
	var paths [2]*wire.Host
	for i := range paths {
		h, err := p.Open()
		if err != nil {
			return "", err
		}
		paths[i] = h
	}
	stop := time.Now().Add(3 * time.Second)
	load := make(chan error, len(paths))
	for n, h := range paths {
		go func() {
			data := filledBytes(256<<10, 0x11)
			for time.Now().Before(stop) {
				if err := runOn(h, RW16(opWrite16, 0, p.At((n+1)<<20), uint32(len(data)/p.BlockLen)), data); err != nil {
					load <- err
					return
				}
			}
			load <- nil
		}()
	}
	var worst time.Duration
	var failed error
	v := byte(0)
	beats := 0
	for time.Now().Before(stop) && failed == nil {
		won := false
		d, err := timed(func() (err error) { won, err = swap(p, p.Host, 0, v, v+1); return err })
		failed = err
		if err == nil && !won {
			failed = fmt.Errorf("heartbeat %d miscompares although nobody else wrote", beats)
		}
		v++
		worst = max(worst, d)
		beats++
		time.Sleep(50 * time.Millisecond)
	}
	failed = errors.Join(failed, <-load, <-load)
	if failed == nil && worst > 8*time.Second {
		failed = fmt.Errorf("a heartbeat took %v", worst)
	}
	return fmt.Sprintf("%d heartbeats, the slowest %v", beats, worst.Round(time.Microsecond)), failed
}
