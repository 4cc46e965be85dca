package san

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
	"github.com/ashlar-storage/ashlar/internal/initiator/wire"
)

const (
	// loginTimeout limits a login with its redirects, and commandTimeout the commands of one read.
	loginTimeout   = 8 * time.Second
	commandTimeout = 30 * time.Second
	// pingTimeout limits a ping, and logoutTimeout a logout.
	pingTimeout   = 5 * time.Second
	logoutTimeout = 500 * time.Millisecond
	redirectsMax  = 4
	// segmentMax is the MaxRecvDataSegmentLength of wire.UsualKeys, in bytes.
	segmentMax = 256 << 10
	// discoveryMax limits the response to SendTargets, in bytes.
	discoveryMax = 1 << 20
)

// login is a session with a target. It runs one command at a time.
type login struct {
	host *wire.Host
	// broken means that the connection is closed.
	broken bool
	// changes counts the target's reports that its LUNs have changed.
	changes int
}

// awayError is a failure of the network or of the SAN's service, as opposed to a refusal.
type awayError struct{ error }

func (e awayError) Unwrap() error { return e.error }

// refusalError is a refused login.
type refusalError struct {
	detail byte
	text   string
}

func (e *refusalError) Error() string { return e.text }

// These are details of the status class "initiator error" (RFC 7143 section 11.13.5).
const (
	authenticationFailed = 1
	notAuthorized        = 2
	targetNotFound       = 3
	targetRemoved        = 4
)

// connect logs in, and follows redirects.
func connect(ctx context.Context, e endpoint, isid [6]byte) (*login, error) {
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	portal := e.portal
	for range redirectsMax + 1 {
		l, err := connectAt(ctx, portal, e, isid)
		if err == nil {
			return l, nil
		}
		refusal, ok := errors.AsType[*wire.LoginError](err)
		if !ok || refusal.Redirect() == "" {
			if err = explainLogin(err, e); portal != e.portal {
				err = fmt.Errorf("after a redirect to %s: %w", portal, err)
			}
			return nil, err
		}
		if portal, err = sanurl.ParsePortal(refusal.Redirect()); err != nil {
			return nil, fmt.Errorf("the SAN redirects the login to the invalid address %.80q", refusal.Redirect())
		}
	}
	return nil, fmt.Errorf("the SAN redirects the login more than %d times", redirectsMax)
}

func connectAt(ctx context.Context, portal string, e endpoint, isid [6]byte) (*login, error) {
	conn, err := wire.Dial(ctx, portal)
	if err != nil {
		return nil, err
	}
	conn.Timeout, conn.RecvMax, conn.AnyPadding = commandTimeout, segmentMax, true
	params := wire.Login{
		Initiator: e.initiator, Target: e.target, ISID: isid, OptionalCHAP: true,
		User: e.user, Secret: e.secret, MutualUser: e.targetUser, MutualSecret: e.targetSecret,
	}
	if e.target != "" {
		params.Keys = wire.WithKeys("HeaderDigest=None,CRC32C", "DataDigest=None,CRC32C", fmt.Sprint("MaxBurstLength=", transferMax))
	}
	l := &login{host: wire.NewHost(conn, 1)}
	err = l.exchange(ctx, func() error { return l.host.Login(params) })
	if err == nil && (l.host.MaxSend < 512 || l.host.FirstBurst < 512) {
		l.drop()
		err = errors.New("the SAN negotiates a transfer length below 512 bytes")
	}
	return l, err
}

// explainLogin adds the likely cause and the remedy to the error of a login.
func explainLogin(err error, e endpoint) error {
	refusal, refused := errors.AsType[*wire.LoginError](err)
	switch {
	case errors.Is(err, wire.ErrMutualCHAP):
		return &refusalError{authenticationFailed, "the SAN did not authenticate itself; check the target's user name and secret for mutual CHAP"}
	case !refused:
		if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
			return awayError{fmt.Errorf("cannot connect (%w); check the address, and that the workers can reach it", op.Err)}
		}
		return awayError{fmt.Errorf("the login failed: %w", err)}
	case refusal.Class != 2:
		return awayError{fmt.Errorf("the SAN is out of service or resources (%w)", refusal)}
	}
	text := "the SAN refuses the login"
	switch refusal.Detail {
	case authenticationFailed, notAuthorized:
		if text += "; allow the initiator " + e.initiator + " there, and "; e.secret == "" {
			text += "give the CHAP credentials if it needs any"
		} else {
			text += "check the CHAP credentials"
		}
	case targetNotFound, targetRemoved:
		text = "the SAN has no such target, or hides it; check the name, and allow the initiator " + e.initiator + " there"
	}
	return &refusalError{refusal.Detail, fmt.Sprintf("%s (status %02x%02x)", text, refusal.Class, refusal.Detail)}
}

// exchange runs f, which uses the connection. It closes the connection if f fails, or ctx ends meanwhile.
func (l *login) exchange(ctx context.Context, f func() error) error {
	stop := context.AfterFunc(ctx, l.host.Close)
	err := f()
	if stop() && err == nil {
		return nil
	}
	l.drop()
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded), errors.Is(err, wire.ErrQuiet):
		err = errSilent
	case ctx.Err() != nil:
		err = ctx.Err()
	case errors.Is(err, wire.ErrHungUp):
		err = errHungUp
	}
	return awayError{err}
}

var (
	errSilent = errors.New("the SAN does not respond")
	errHungUp = errors.New("the SAN closed the connection")
)

func (l *login) drop() {
	l.broken = true
	l.host.Close()
}

// close logs out, if the target responds soon.
func (l *login) close() {
	if !l.broken {
		l.host.Timeout = logoutTimeout
		_ = l.host.Logout() // the target also ends a session whose connection is closed
	}
	l.drop()
}

// ping checks an idle connection, and responds to the pings of the target.
func (l *login) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	return l.exchange(ctx, func() error {
		ping := wire.NopOut(l.host.NextITT(), wire.Reserved, nil)
		ping.BHS[0] |= wire.Immediate
		if err := l.host.Request(ping); err != nil {
			return err
		}
		p, err := l.host.Next()
		if err == nil && p.Opcode() != wire.OpNopIn {
			err = fmt.Errorf("opcode %#02x in response to a ping", p.Opcode())
		}
		return err
	})
}

// discovered is a target with the portals that the SAN lists for it.
type discovered struct {
	name    string
	portals []string
}

// discover lists the targets at a portal, sorted by name. SANs have separate rules for discoveries, so it also tries with
// less authentication. The logins to the targets do not.
func discover(ctx context.Context, e endpoint, isid [6]byte) ([]discovered, error) {
	l, err := connect(ctx, e, isid)
	if _, refused := errors.AsType[*refusalError](err); refused && e.secret != "" {
		if e.targetSecret == "" {
			e.user, e.secret = "", ""
		}
		e.targetUser, e.targetSecret = "", ""
		if targets, again := discover(ctx, e, isid); again == nil {
			return targets, nil
		}
	}
	if err != nil {
		return nil, err
	}
	defer l.close()
	var text []byte
	err = l.exchange(ctx, func() error {
		itt := l.host.NextITT()
		for request := wire.Text(wire.Final, itt, wire.Reserved, wire.Keys("SendTargets=All")); len(text) < discoveryMax; {
			if err := l.host.Request(request); err != nil {
				return err
			}
			r, err := l.host.Next()
			if err != nil {
				return err
			}
			if r.Opcode() != wire.OpTextRsp {
				return fmt.Errorf("opcode %#02x in response to SendTargets", r.Opcode())
			}
			if text = append(text, r.Data...); r.Flags()&wire.Final != 0 {
				return nil
			}
			request = wire.Text(wire.Final, itt, r.TTT(), nil)
		}
		return errors.New("the list of targets is too long; add the name of a target to the URL")
	})
	return parseTargets(text), err
}

func parseTargets(text []byte) (targets []discovered) {
	for _, pair := range wire.Pairs(text) {
		switch key, value, _ := strings.Cut(pair, "="); {
		case key == "TargetName":
			targets = append(targets, discovered{name: value})
		case key == "TargetAddress" && len(targets) > 0:
			address, _, _ := strings.Cut(value, ",")
			if portal, err := sanurl.ParsePortal(address); err == nil {
				last := &targets[len(targets)-1]
				last.portals = append(last.portals, portal)
			}
		}
	}
	slices.SortStableFunc(targets, func(a, b discovered) int { return strings.Compare(a.name, b.name) })
	return slices.CompactFunc(targets, func(a, b discovered) bool { return a.name == b.name })
}
