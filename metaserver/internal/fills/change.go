package fills

import (
	"context"
	"time"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
	"github.com/ashlar-storage/ashlar/metaserver/internal/apierr"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/events"
	"github.com/ashlar-storage/ashlar/metaserver/internal/metastore"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
)

// Change repairs or ends the fill of a volume.
func (m *Manager) Change(ctx context.Context, r *metav1.ChangeFillRequest) error {
	return m.w.Update(ctx, func(x *metastore.Tx) error {
		v, err := m.o.Catalog.Inbound.Named(r.GetName())
		if err == nil {
			err = m.o.Catalog.Admit(v, catalog.OpChangeFill)
		}
		switch {
		case err != nil:
			return err
		case !undisturbed(v):
			return apierr.New(apierr.Precondition, "volume %q is not being filled", v.Name)
		case r.GetGiveUp() && !r.GetConfirmed():
			return apierr.Unconfirmed("all blocks of volume %q that have not been copied from %s or written by a host would "+
				"become zeroes, and its file systems would be damaged. Repair the source if you can", v.Name, v.Clone.Origin.Name)
		}

		s := v.Clone
		f := *s.Origin.Fill
		if r.GetLogin() != nil || r.GetPortal() != "" || r.GetResume() {
			if err := m.changeLUN(v.Name, &f, r); err != nil {
				return err
			}
			s.Origin.Name = f.LUN.URL
		}
		f.ZeroLost = f.ZeroLost || r.GetZeroLost()
		s.Origin.Fill = &f
		if r.GetGiveUp() {
			s.Work = snapshots.Work{Kind: snapshots.WorkEndFill, StartedUnixMs: time.Now().UnixMilli()}
			m.event(x, v, "fill-given-up", events.Warning, "has zeroes in place of the blocks that had not been copied from %s", s.Origin.Name)
		}
		m.o.Catalog.Fills.Put(x, v.ID, s)
		return nil
	})
}

// changeLUN applies the changes that concern a LUN to a fill. Its next pass uses them.
func (m *Manager) changeLUN(volume string, f *snapshots.Fill, r *metav1.ChangeFillRequest) (err error) {
	if f.LUN == nil {
		return apierr.New(apierr.Precondition, "volume %q is not being filled from a LUN", volume)
	}
	lun := *f.LUN
	login := r.GetLogin()
	if login == nil {
		if login, err = m.openLogin(volume, &lun); err != nil {
			return err
		}
	}
	if r.GetPortal() != "" {
		url, _ := sanurl.Parse(lun.URL) // it was parsed before it was stored
		if url.Portal, err = sanurl.ParsePortal(r.GetPortal()); err != nil {
			return apierr.New(apierr.Invalid, "%v", err)
		}
		lun.URL = url.String()
	}
	if lun.SealedLogin, err = m.sealLogin(lun.URL, login); err != nil {
		return err
	}

	// A stop may be due to a wrong address, so a new one is checked against the old fingerprint.
	if r.GetResume() && f.Stopped != "" {
		lun.Fingerprint = nil
	}
	if r.GetResume() || r.GetPortal() != "" {
		f.Stopped = ""
	}
	f.LUN = &lun
	f.Round++
	return nil
}
