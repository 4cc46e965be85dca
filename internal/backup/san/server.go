package san

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	workerv1 "github.com/ashlar-storage/ashlar/api/worker/v1"
	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
)

const (
	// callTimeout leaves time for a logout within the 10 s of a call.
	callTimeout = 9 * time.Second
	// serviceLoginsMax limits the logins of all calls.
	serviceLoginsMax = 8
	// targetsMax limits the targets of a scan, and scanMax its LUNs.
	targetsMax = 512
	scanMax    = 4096
)

// These are the remedies for the keys of others.
const (
	stopOthers  = "stop the hosts that use the LUN, and clear its reservation keys, for example with sg_persist"
	clearOthers = "a release would remove that too, so clear the LUN's reservation keys yourself, for example with sg_persist"
)

type server struct {
	workerv1.UnimplementedSanServer
	client *Client
	logins chan struct{}
}

// Server returns the service San.
func (c *Client) Server() workerv1.SanServer {
	return &server{client: c, logins: make(chan struct{}, serviceLoginsMax)}
}

// withISID calls f with an ISID that no other login to the target has.
func (s *server) withISID(ctx context.Context, target string, f func([6]byte) error) error {
	if enter(ctx, s.logins) != nil {
		return awayError{errors.New("there was no time left to examine it")}
	}
	defer func() { <-s.logins }()
	c := s.client
	c.mu.Lock()
	claimed := c.claimLocked(target, true)
	c.mu.Unlock()
	defer func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.claims, claimed)
	}()
	return f(c.isid(claimed, 0))
}

// found is an examined LUN.
type found struct {
	*metav1.SanLun
	unit        unit
	reservation reservation
	// err is why the examination is incomplete.
	err error
}

// visit logs in to the target of u, and calls f with the disks at u. skipped describes the LUNs that a URL cannot name.
func (s *server) visit(ctx context.Context, u sanurl.URL, a *metav1.SanAccess, f func(luns []found, skipped error) error) error {
	return s.withISID(ctx, u.Target, func(isid [6]byte) error {
		l, err := connect(ctx, newEndpoint(u, a), isid)
		if err != nil {
			return fmt.Errorf("%s: %w", u, err)
		}
		defer l.close()
		numbers, others := []uint16{u.LUN}, []uint64(nil)
		if !u.HasLUN {
			if err := persist(ctx, func() (err error) { numbers, others, err = l.luns(ctx); return err }); err != nil {
				return fmt.Errorf("%s: %w", u, err)
			}
		}
		var luns []found
		for _, n := range numbers {
			lun := examine(ctx, unit{l, n}, u.WithLUN(n), a.GetKey())
			switch absent := errors.Is(lun.err, errNoDisk) || errors.Is(lun.err, errNoUnit); {
			case l.broken, absent && u.HasLUN:
				return fmt.Errorf("%s: %w", lun.GetUrl(), lun.err)
			case !absent:
				luns = append(luns, lun)
			}
		}
		var skipped error
		if len(others) > 0 {
			skipped = fmt.Errorf("%s: the LUN with the address %#016x has no plain number; map it to a number below 256", u, others[0])
		} else if len(luns) == 0 {
			return fmt.Errorf("%s: the target shows no disks; map them to the initiator %s at the SAN", u, a.GetInitiator())
		}
		return f(luns, skipped)
	})
}

func examine(ctx context.Context, u unit, url sanurl.URL, key uint64) found {
	var d disk
	var r reservation
	err := persist(ctx, func() (err error) {
		if d, err = u.describe(ctx); err == nil {
			r, err = u.reservation(ctx, key)
			r.foreignHolder = r.foreignHolder || d.excluded && !r.held // tgt shows RESERVE (6) in no other way
		}
		return err
	})
	lun := &metav1.SanLun{
		Url: url.String(), Lun: uint32(url.LUN), Size: uint64(d.size), LogicalBlock: uint32(d.block), Vendor: d.vendor, Product: d.product,
		Identity: d.identity, Thin: d.thin, ReservedByCluster: r.held, ForeignKeys: r.foreignKeys, Unusable: d.unusable(),
	}
	if err != nil {
		lun.Unusable = err.Error()
	} else if r.foreign() != "" {
		lun.Unusable = r.foreign() + "; " + stopOthers
	}
	return found{SanLun: lun, unit: u, reservation: r, err: err}
}

func messages(luns []found) []*metav1.SanLun {
	out := make([]*metav1.SanLun, len(luns))
	for i, l := range luns {
		out[i] = l.SanLun
	}
	return out
}

// Scan implements workerv1.SanServer.
func (s *server) Scan(ctx context.Context, a *metav1.SanAccess) (*metav1.ScanLunsReply, error) {
	u, err := sanurl.Parse(a.GetUrl())
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	reply := &metav1.ScanLunsReply{Initiator: a.GetInitiator()}
	targets := []discovered{{name: u.Target}}
	if u.Target == "" {
		if targets, err = s.targets(ctx, u, a); err != nil {
			reply.Problems = []string{fmt.Sprintf("%s: %v", u, err)}
			return reply, nil
		}
	}
	var (
		scans sync.WaitGroup
		mu    sync.Mutex
		total int
		luns  = make([][]*metav1.SanLun, len(targets))
		errs  = make([]error, len(targets))
	)
	for i, t := range targets {
		if !sanurl.ValidTarget(t.name) {
			errs[i] = fmt.Errorf("%s: a URL cannot have the target name %.80q; rename the target", u, t.name)
			continue
		}
		at := u
		at.Target = t.name
		scans.Go(func() {
			errs[i] = s.visit(ctx, at, a, func(disks []found, skipped error) error {
				mu.Lock()
				defer mu.Unlock()
				if total += len(disks); total > scanMax {
					return fmt.Errorf("%s: the SAN has more than %d LUNs; scan this target alone", at, scanMax)
				}
				luns[i] = messages(disks)
				return skipped
			})
			refusal, refused := errors.AsType[*refusalError](errs[i])
			if refused && refusal.detail == targetNotFound && len(t.portals) > 0 && !slices.Contains(t.portals, u.Portal) {
				errs[i] = fmt.Errorf("%s: the SAN offers this target at %s; scan that address", at, t.portals[0])
			}
		})
	}
	scans.Wait()
	reply.Luns = slices.Concat(luns...)
	for _, err := range errs {
		if err != nil {
			reply.Problems = append(reply.Problems, err.Error())
		}
	}
	return reply, nil
}

// targets returns at least one target of a portal.
func (s *server) targets(ctx context.Context, u sanurl.URL, a *metav1.SanAccess) (targets []discovered, err error) {
	err = s.withISID(ctx, "", func(isid [6]byte) (err error) {
		targets, err = discover(ctx, newEndpoint(u, a), isid)
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case len(targets) == 0:
		return nil, fmt.Errorf("the SAN shows no targets; allow the initiator %s there", a.GetInitiator())
	case len(targets) > targetsMax:
		return nil, fmt.Errorf("the SAN has %d targets; add the name of one to the URL", len(targets))
	}
	return targets, nil
}

// change calls f with the disks at a URL that has a target, and returns them as f leaves them.
func (s *server) change(ctx context.Context, a *metav1.SanAccess, f func(context.Context, sanurl.URL, []found) error) (*metav1.ScanLunsReply, error) {
	u, err := sanurl.Parse(a.GetUrl())
	switch {
	case err != nil:
		return nil, status.Error(codes.InvalidArgument, err.Error())
	case u.Target == "":
		return nil, status.Errorf(codes.InvalidArgument, "%s names no target; add /IQN or /IQN/LUN, as a scan shows them", u)
	case a.GetKey() == 0:
		return nil, status.Error(codes.InvalidArgument, "the reservation key must not be 0")
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	reply := &metav1.ScanLunsReply{Initiator: a.GetInitiator()}
	err = s.visit(ctx, u, a, func(luns []found, skipped error) error {
		if skipped != nil {
			return skipped
		}
		reply.Luns = messages(luns)
		return f(ctx, u, luns)
	})
	if _, away := errors.AsType[awayError](err); away {
		return nil, status.Error(codes.Unavailable, err.Error())
	} else if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return reply, nil
}

// Reserve implements workerv1.SanServer.
func (s *server) Reserve(ctx context.Context, a *metav1.SanAccess) (*metav1.ScanLunsReply, error) {
	const without = "to rely on the SAN's access list alone, use --no-reservation"
	return s.change(ctx, a, func(ctx context.Context, _ sanurl.URL, luns []found) error {
		for _, l := range luns {
			if l.GetUnusable() != "" {
				return fmt.Errorf("%s cannot be used: %s", l.GetUrl(), l.GetUnusable())
			} else if l.reservation.unsupported {
				return fmt.Errorf("%s has no persistent reservations; %s", l.GetUrl(), without)
			}
		}
		for i, l := range luns {
			if l.reservation.held {
				continue
			}
			if err := persist(ctx, func() error { return l.unit.reserve(ctx, a.GetKey()) }); err != nil {
				if unsupported(err) {
					err = fmt.Errorf("%w; %s", err, without)
				}
				return fmt.Errorf("%s cannot be reserved: %w%s", l.GetUrl(), err, undo(ctx, luns[:i+1], a.GetKey()))
			}
			l.ReservedByCluster = true
		}
		return nil
	})
}

// undo releases the LUNs that a failed call has reserved. It returns the end of a message, about those that may stay reserved.
func undo(ctx context.Context, luns []found, key uint64) string {
	var left []string
	for _, l := range luns {
		if !l.reservation.held && persist(ctx, func() error { return l.unit.release(ctx, key) }) != nil {
			left = append(left, fmt.Sprint(l.GetLun()))
		}
	}
	if len(left) == 0 {
		return ""
	}
	return "; these LUNs may still have the cluster's key, so retry or release them: " + strings.Join(left, ", ")
}

// Release implements workerv1.SanServer. Of a whole target, it skips the LUNs that only others use.
func (s *server) Release(ctx context.Context, a *metav1.SanAccess) (*metav1.ScanLunsReply, error) {
	return s.change(ctx, a, func(ctx context.Context, u sanurl.URL, luns []found) error {
		for _, l := range luns {
			if l.err != nil {
				return fmt.Errorf("%s cannot be released: %w", l.GetUrl(), l.err)
			} else if r := l.reservation; r.foreign() != "" && (r.registered || u.HasLUN) {
				return fmt.Errorf("%s cannot be released: %s; %s", l.GetUrl(), r.foreign(), clearOthers)
			}
		}
		for _, l := range luns {
			if err := persist(ctx, func() error { return l.unit.release(ctx, a.GetKey()) }); err != nil {
				return fmt.Errorf("%s cannot be released: %w", l.GetUrl(), err)
			}
			l.ReservedByCluster = false
		}
		return nil
	})
}
