package selftest

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

// sessionChecks check the iSCSI session.
func sessionChecks() map[string]targetCheck {
	return map[string]targetCheck{
		"discovery": {
			Area: "iSCSI", Title: "discovery", Want: "SendTargets lists the target with an address",
			Advice: "Administrators add the portal and expect the target to appear. Allow this initiator, or discovery without CHAP.", Run: discovery,
		},
		"login time": {
			Area: "iSCSI", Title: "login time", Want: "less than 5 s", Advice: "ESXi abandons a login after 5 s.", Run: loginTime,
		},
		"digests": {
			Area: "iSCSI", Title: "header and data digests", Want: "all combinations log in and read",
			Advice: "Hosts may be configured to use CRC32C; the target must agree or choose None.", Run: digests,
		},
		"initial r2t": {
			Area: "iSCSI", Title: "InitialR2T and ImmediateData", Want: "each combination logs in and reads", Advice: "Hosts differ in their defaults.", Run: dataModes,
		},
		"erl 0": {
			Area: "iSCSI", Title: "ErrorRecoveryLevel 0, one connection", Want: "accepted", Advice: "The host offers nothing else.", Run: plainSession,
		},
		"many sessions": {
			Area: "iSCSI", Title: "sessions of one host", Want: "8 sessions with distinct ISIDs work concurrently",
			Advice: "Multipath software opens one session for each path.", Run: manySessions,
		},
		"relogin": {
			Area: "iSCSI", Title: "login with an ISID in use", Want: "the old session ends, the new one works",
			Advice: "A host that lost its connection reconnects with the same ISID.", Run: relogin,
		},
		"ping": {Area: "iSCSI", Title: "NOP-Out", Want: "a timely NOP-In with the same data", Advice: "The host treats the path as dead.", Run: ping},
		"window": {
			Area: "iSCSI", Title: "command window", Want: "32 commands or more, 128 for full speed",
			Advice: "The window limits the host's queue depth.", Run: commandWindow,
		},
		"unknown command": {
			Area: "iSCSI", Title: "unknown command", Want: "05/20/00 immediately", Advice: "The host waits for its timeout, then resets the device.",
			Run: func(p *Probe) (string, error) { return p.Sense(serviceCDB(0xff, 0, 0), 0, nil, 5, 0x20) },
		},
		"residual": {
			Area: "iSCSI", Title: "residual counts", Want: "exact", Advice: "ESXi fails commands whose residual is wrong.", Run: residuals,
		},
		"abort": {
			Area: "iSCSI", Title: "ABORT TASK", Want: "complete, within 1 s", Advice: "After four rejected aborts ESXi drops the connection.",
			Writes: true, Run: abortTask,
		},
		"lun reset": {
			Area: "iSCSI", Title: "LOGICAL UNIT RESET", Want: "complete; then 06/29 for every session",
			Advice: "The host does not know that its commands and RESERVE(6) reservations are gone.", Writes: true, Run: lunReset,
		},
		"start stop": {
			Area: "SCSI", Title: "START STOP UNIT, start", Want: "GOOD; the path stays", Advice: "Path software starts units before it uses a path.",
			Run: func(p *Probe) (string, error) { return "GOOD", p.Run([]byte{0x1b, 0, 0, 0, 1, 0}, nil) },
		},
	}
}

func discovery(p *Probe) (string, error) {
	found, n, err := discoverAddresses(p)
	if err != nil {
		return "", err
	}
	if len(found) == 0 {
		return "", fmt.Errorf("%d targets, this one is not among them or has no address", n)
	}
	return "at " + strings.Join(found, " "), nil
}

// discoverAddresses runs SendTargets discovery. It returns the target's addresses, each as HOST:PORT,TAG, and the
// number of targets.
func discoverAddresses(p *Probe) (found []string, targets int, err error) {
	c, err := wire.Dial(p.Context, p.URL.Portal)
	if err != nil {
		return nil, 0, err
	}
	defer c.Close()
	c.Timeout = p.Timeout
	h := wire.NewHost(c, 1)
	if err := h.Login(wire.Login{Initiator: p.Initiator, User: p.URL.User, Secret: p.URL.Secret}); err != nil {
		return nil, 0, fmt.Errorf("discovery login: %w", err)
	}
	itt := h.NextITT()
	if err := h.Request(wire.Text(wire.Final, itt, wire.Reserved, wire.Keys("SendTargets=All"))); err != nil {
		return nil, 0, err
	}
	var text []byte
	for range 1024 {
		r, err := h.Next()
		if err != nil || r.Opcode() != wire.OpTextRsp {
			return nil, 0, fmt.Errorf("opcode %#02x: %w", r.Opcode(), orGood(err))
		}
		text = append(text, r.Data...)
		if r.Flags()&wire.Final != 0 {
			break
		}
		if err := h.Request(wire.Text(wire.Final, itt, r.TTT(), nil)); err != nil {
			return nil, 0, err
		}
	}
	current := ""
	for _, kv := range wire.Pairs(text) {
		k, v, _ := strings.Cut(kv, "=")
		switch k {
		case "TargetName":
			current = v
			targets++
		case "TargetAddress":
			if strings.EqualFold(current, p.URL.Target) {
				found = append(found, v)
			}
		}
	}
	return found, targets, nil
}

func loginTime(p *Probe) (string, error) {
	d, err := timed(func() error { _, err := p.Open(); return err })
	if err == nil && d > 5*time.Second {
		err = fmt.Errorf("%v", d)
	}
	return d.Round(time.Millisecond).String(), err
}

// readWithKeys logs in with changed keys and reads a block.
func readWithKeys(p *Probe, change ...string) error {
	h, err := p.Open(change...)
	if err != nil {
		return fmt.Errorf("%v: %w", change, err)
	}
	_, err = dataOf(h, RW16(opRead16, 0, 0, 1), p.BlockLen)
	if err != nil {
		return fmt.Errorf("%v: %w", change, err)
	}
	return nil
}

func digests(p *Probe) (string, error) {
	for _, hd := range []string{"None", "CRC32C"} {
		for _, dd := range []string{"None", "CRC32C"} {
			offer := func(s string) string {
				if s == "None" {
					return s
				}
				return s + ",None"
			}
			if err := readWithKeys(p, "HeaderDigest="+offer(hd), "DataDigest="+offer(dd)); err != nil {
				return "", err
			}
		}
	}
	return "4 combinations", nil
}

func dataModes(p *Probe) (string, error) {
	for _, r := range []string{"Yes", "No"} {
		for _, i := range []string{"Yes", "No"} {
			if err := readWithKeys(p, "InitialR2T="+r, "ImmediateData="+i); err != nil {
				return "", err
			}
		}
	}
	return "4 combinations", nil
}

func plainSession(p *Probe) (string, error) {
	return "accepted", readWithKeys(p, "ErrorRecoveryLevel=0", "MaxConnections=1", "HeaderDigest=None", "DataDigest=None",
		"DefaultTime2Wait=0", "DefaultTime2Retain=0", "MaxBurstLength=262144", "FirstBurstLength=262144")
}

func manySessions(p *Probe) (string, error) {
	seen := map[uint16]bool{}
	for range 8 {
		h, err := p.Open()
		if err != nil {
			return "", fmt.Errorf("session %d: %w", len(seen)+1, err)
		}
		seen[h.TSIH] = true
	}
	for i, h := range p.Others {
		if err := h.Ready(); err != nil {
			return "", fmt.Errorf("session %d of 8: %w", i+1, err)
		}
	}
	if len(seen) != 8 {
		return "", fmt.Errorf("%d different session handles", len(seen))
	}
	return "8 sessions", nil
}

func relogin(p *Probe) (string, error) {
	old, err := p.Open()
	if err != nil {
		return "", err
	}
	c, err := wire.Dial(p.Context, p.URL.Portal)
	if err != nil {
		return "", err
	}
	defer c.Close()
	h := wire.NewHost(c, 1)
	h.LUN = p.Host.LUN
	if err := h.Login(wire.Login{Initiator: p.Initiator, Target: p.URL.Target, ISID: old.ISID, User: p.URL.User, Secret: p.URL.Secret}); err != nil {
		return "", err
	}
	if err := h.Ready(); err != nil {
		return "", err
	}
	for {
		if _, err := old.Recv(); errors.Is(err, wire.ErrHungUp) {
			return "the old session ended", h.Logout()
		} else if err != nil {
			return "", fmt.Errorf("the old session: %w", err)
		}
	}
}

func ping(p *Probe) (string, error) {
	d, err := timed(func() error {
		if err := p.Host.Request(wire.NopOut(p.Host.NextITT(), wire.Reserved, []byte("are you there?"))); err != nil {
			return err
		}
		r, err := p.Host.Next()
		if err == nil && (r.Opcode() != wire.OpNopIn || string(r.Data) != "are you there?") {
			err = fmt.Errorf("opcode %#02x with %d bytes", r.Opcode(), len(r.Data))
		}
		return err
	})
	return d.Round(time.Microsecond).String(), err
}

func commandWindow(p *Probe) (string, error) {
	n := int32(p.Host.MaxCmdSN-p.Host.CmdSN) + 1
	if n < 32 {
		return "", fmt.Errorf("%d commands", n)
	}
	return fmt.Sprintf("%d commands", n), nil
}

func residuals(p *Probe) (string, error) {
	for _, c := range []struct {
		cdb      []byte
		in, want int
	}{
		{[]byte{0x12, 0, 0, 0, 36, 0}, 255, 219},
		{RW16(opRead16, 0, 0, 1), 2 * p.BlockLen, p.BlockLen},
		{RW16(opRead16, 0, 0, 2), p.BlockLen, -p.BlockLen},
		{[]byte{opTestUnitReady, 0, 0, 0, 0, 0}, 512, 512},
	} {
		r, err := p.Do(c.cdb, c.in, nil)
		if err == nil {
			err = r.Err()
		}
		if err != nil {
			return "", err
		}
		if r.Residual != c.want {
			return "", fmt.Errorf("%d for command %02Xh, should be %d", r.Residual, c.cdb[0], c.want)
		}
	}
	return "exact", nil
}

// taskManagement sends a task management function for the logical unit and returns the response.
func taskManagement(h *wire.Host, function byte, ref, refCmdSN uint32) (byte, error) {
	req := wire.TMF(function, h.NextITT(), h.LUN, ref, refCmdSN)
	if err := h.Request(req); err != nil {
		return 0, err
	}
	for range 4096 {
		r, err := h.Next()
		if err != nil {
			return 0, err
		}
		if r.Opcode() == wire.OpTMFRsp && r.ITT() == req.ITT() {
			return r.BHS[2], nil
		}
	}
	return 0, errors.New("no response within 4096 PDUs")
}

// abortTask aborts a write while the target waits for its data.
func abortTask(p *Probe) (string, error) {
	h, err := p.Open("InitialR2T=Yes", "ImmediateData=No")
	if err != nil {
		return "", err
	}
	sn := h.CmdSN
	itt, err := h.Start(RW16(opWrite16, 0, p.At(0), 1), 0, make([]byte, p.BlockLen))
	if err != nil {
		return "", err
	}
	if r, err := h.Next(); err != nil || r.Opcode() != wire.OpR2T {
		return "", fmt.Errorf("opcode %#02x where R2T was expected: %w", r.Opcode(), orGood(err))
	}
	var answer byte
	d, err := timed(func() error { answer, err = taskManagement(h, wire.AbortTask, itt, sn); return err })
	switch {
	case err != nil:
		return "", err
	case answer != wire.TMFComplete:
		return "", fmt.Errorf("response %d", answer)
	case d > time.Second:
		return "", fmt.Errorf("complete after %v", d)
	}
	return "complete in " + d.Round(time.Microsecond).String(), h.Ready()
}

func lunReset(p *Probe) (string, error) {
	_, other, err := twoHosts(p)
	if err != nil {
		return "", err
	}
	answer, err := taskManagement(p.Host, wire.LogicalUnitReset, wire.Reserved, 0)
	if err != nil || answer != wire.TMFComplete {
		return "", fmt.Errorf("response %d: %w", answer, orGood(err))
	}
	for i, h := range []*wire.Host{p.Host, other} {
		r, err := h.Do(make([]byte, 6), 0, nil)
		if err != nil {
			return "", err
		}
		if r.Sense.Key != 6 || r.Sense.ASC != 0x29 {
			return "", fmt.Errorf("session %d reports %w", i+1, orGood(r.Err()))
		}
	}
	return "complete, 06/29 for both sessions", nil
}
