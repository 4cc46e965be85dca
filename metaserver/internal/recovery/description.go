package recovery

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/ashlar-storage/ashlar/metaserver/internal/backups"
	"github.com/ashlar-storage/ashlar/metaserver/internal/catalog"
	"github.com/ashlar-storage/ashlar/metaserver/internal/qos"
	"github.com/ashlar-storage/ashlar/metaserver/internal/snapshots"
	"github.com/ashlar-storage/ashlar/storage/layout"
)

// The kinds of documents.
const (
	kindMetadata    = "metadata"
	kindDescription = "description"
)

const (
	// descriptionFormat increases only when the previous release must not read the description. Unknown fields are ignored.
	descriptionFormat = 1
	// descriptionMax limits a description after decompression, in bytes.
	descriptionMax = 256 << 20
	// labelsMax limits the labels in a description, in bytes, so that they cannot make it too large to read, even if
	// JSON needs six bytes for each of theirs.
	labelsMax = descriptionMax / 8
)

// description is what another cluster needs to replace this one. It is stored as JSON in gzip. The secrets are in the
// clear, because the repository encrypts the document.
type description struct {
	Format int   `json:"format"`
	UnixMs int64 `json:"unix_ms"`
	// LastBackup is a backup id. Backups with a higher one were started after the description was made.
	LastBackup string     `json:"last_backup,omitempty"`
	Volumes    []volume   `json:"volumes"`
	Schedules  []schedule `json:"schedules"`
	Targets    []target   `json:"targets"`
	// Defaults are in order of precedence. Schedules also has the schedule of each volume that follows one.
	Defaults []defaultSchedule `json:"defaults,omitempty"`
	// Deleted has the deleted volumes that still have backups, sorted by family, as far as their labels fit into labelsMax.
	Deleted []*backups.Settings `json:"deleted,omitempty"`
}

type volume struct {
	Name string `json:"name"`
	// Family is the NAA designator, as in a backup.
	Family string    `json:"family"`
	Limit  qos.Limit `json:"limit,omitzero"`
	// Labels are missing for the last volumes of a cluster whose labels exceed labelsMax.
	Labels map[string]string `json:"labels,omitempty"`
	// Standby means that the volume followed another cluster's backups.
	Standby bool `json:"standby,omitempty"`
	// Origin is the backup from which the volume was last restored or promoted.
	Origin backups.Ref `json:"origin,omitzero"`
}

type schedule struct {
	Families []string `json:"families"`
	timing
	// Repository is the id of the repository for backups, or empty.
	Repository  string `json:"repository,omitempty"`
	KeepBackups string `json:"keep_backups,omitempty"`
}

// timing is as in snapshots.ScheduleRequest.
type timing struct {
	EverySeconds int64  `json:"every_seconds"`
	Months       int    `json:"months,omitempty"`
	At           string `json:"at,omitempty"`
	Zone         string `json:"zone,omitempty"`
	Keep         string `json:"keep"`
	// Follows means that the times and rules were those of a default schedule.
	Follows bool `json:"follows,omitempty"`
}

type target struct {
	IQN        string      `json:"iqn"`
	LUNs       []lun       `json:"luns,omitempty"`
	Initiators []initiator `json:"initiators,omitempty"`
	// Redirected means that the target had redirects. They name the gateways of the lost cluster, and are not kept.
	Redirected bool `json:"redirected,omitempty"`
}

type lun struct {
	LUN      uint32 `json:"lun"`
	Family   string `json:"family"`
	ReadOnly bool   `json:"read_only,omitempty"`
}

type initiator struct {
	Name          string `json:"name"`
	ChapUser      string `json:"chap_user,omitempty"`
	ChapSecret    []byte `json:"chap_secret,omitempty"`
	ChapOldSecret []byte `json:"chap_old_secret,omitempty"`
	MutualUser    string `json:"mutual_user,omitempty"`
	MutualSecret  []byte `json:"mutual_secret,omitempty"`
	// SecretsLost means that the cluster could not decrypt the secrets.
	SecretsLost bool `json:"secrets_lost,omitempty"`
	// Binding gets a new number in the cluster that recovers it.
	Binding catalog.Binding `json:"binding,omitzero"`
	// HostName and Generated are as in catalog.Grant.
	HostName  string `json:"host_name,omitempty"`
	Generated bool   `json:"generated,omitempty"`
}

func (d *description) encode() ([]byte, error) {
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	err := errors.Join(json.NewEncoder(w).Encode(d), w.Close())
	return out.Bytes(), err
}

func decodeDescription(content []byte) (*description, error) {
	r, err := gzip.NewReader(bytes.NewReader(content))
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(r, descriptionMax))
	if err != nil {
		return nil, err
	}
	d := &description{}
	err = json.Unmarshal(text, d)
	if d.Format > descriptionFormat { // even if a field has changed its type
		return nil, fmt.Errorf("it has format %d, and this release reads format %d: install the release that wrote it, or a newer one", d.Format, descriptionFormat)
	}
	return d, err
}

// describe returns the description of this cluster, without UnixMs and LastBackup.
func (o *Options) describe() *description {
	d := &description{Format: descriptionFormat}
	view := o.Catalog.View()
	families := familiesOf(view)
	w := o.Catalog.Writer()
	w.RLock()
	labelBytes := 0
	for _, v := range view.Volumes {
		origin, _ := o.Backups.Origin(v.ID)
		if !v.Deleting {
			out := volume{Name: v.Name, Family: families[v.ID], Limit: v.Limit, Standby: isStandby(v), Origin: origin.Backup}
			for key, value := range v.Labels {
				labelBytes += len(key) + len(value) + 1
			}
			if labelBytes <= labelsMax {
				out.Labels = v.Labels
			}
			d.Volumes = append(d.Volumes, out)
		}
	}
	w.RUnlock()
	o.describeDeleted(d, labelBytes)
	d.Defaults = o.describeDefaults()
	for _, c := range o.Catalog.Snapshots.Schedules.List() {
		s := schedule{timing: timing{EverySeconds: int64(c.Every / time.Second), Keep: c.Keep.String(), Follows: c.Follows()}}
		if k := c.Calendar; k != nil {
			s.Months = k.Months
			s.At = k.At()
			s.Zone = k.Zone
		}
		if c.Backup != nil {
			if r, err := o.Jobs.Repositories.Find(c.Backup.Repository); err == nil {
				s.Repository, s.KeepBackups = r.ID, c.Backup.Keep.String()
			}
		}
		for _, id := range c.Volumes {
			if families[id] != "" {
				s.Families = append(s.Families, families[id])
			}
		}
		d.Schedules = append(d.Schedules, s)
	}
	for _, t := range view.Targets {
		out := target{IQN: t.IQN, Redirected: len(t.Redirects) > 0}
		for _, l := range t.LUNs {
			out.LUNs = append(out.LUNs, lun{LUN: l.LUN, Family: families[l.Volume], ReadOnly: l.ReadOnly})
		}
		for _, sealed := range t.ActiveGrants() {
			g, err := o.Catalog.Targets.OpenGrant(t.IQN, sealed)
			out.Initiators = append(out.Initiators, initiator{
				Name: sealed.Name, ChapUser: g.ChapUser, ChapSecret: []byte(g.ChapSecret), ChapOldSecret: []byte(g.ChapOldSecret),
				MutualUser: g.MutualUser, MutualSecret: []byte(g.MutualSecret), SecretsLost: err != nil, Binding: sealed.Binding,
				HostName: sealed.HostName, Generated: sealed.Generated,
			})
		}
		d.Targets = append(d.Targets, out)
	}
	return d
}

func (i *initiator) grant() catalog.Grant {
	return catalog.Grant{
		Name: i.Name, ChapUser: i.ChapUser, ChapSecret: string(i.ChapSecret), ChapOldSecret: string(i.ChapOldSecret),
		MutualUser: i.MutualUser, MutualSecret: string(i.MutualSecret), LongSecrets: true, Binding: i.Binding,
		HostName: i.HostName, Generated: i.Generated, Replace: i.ChapUser == "", Recovered: true,
	}
}

// familiesOf returns the family of each volume that is not deleted.
func familiesOf(view *catalog.View) map[layout.VolumeID]string {
	out := map[layout.VolumeID]string{}
	for _, v := range view.Volumes {
		if !v.Deleting {
			out[v.ID] = backups.Family(v)
		}
	}
	return out
}

func isStandby(v *catalog.VolumeRecord) bool { return v.Clone.Inbound.Kind == snapshots.InboundStandby }

// sum identifies the content of a description, without UnixMs and LastBackup.
func (d *description) sum() [sha256.Size]byte {
	content := *d
	content.UnixMs = 0
	content.LastBackup = ""
	text, _ := json.Marshal(content) // it has only strings, numbers and lists
	return sha256.Sum256(text)
}
