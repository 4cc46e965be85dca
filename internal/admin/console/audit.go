package console

import (
	"context"
	"encoding/json"
	"regexp"
	"slices"
	"strconv"
	"strings"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/format"
)

// auditBatch is the number of entries per call in a search by volume, and auditCallsMax the number of calls per page.
const auditBatch, auditCallsMax = 1000, 5

// auditEntry is an entry of the audit log in words.
type auditEntry struct {
	*metav1.AuditEntry
	Action string
	Fields []auditField
}

// auditField is a field of a request. The names of nested fields follow those of their parents.
type auditField struct {
	Name, Value string
	// UnixMs is set if the value is a time.
	UnixMs int64
}

// auditActions names the calls whose own names do not explain them.
var auditActions = map[string]string{
	"MapLUN": "Map volume", "UnmapLUN": "Unmap volume", "AllowInitiator": "Allow host", "DenyInitiator": "Deny host",
	"ReadSnapshot": "Export snapshot", "RollbackVolume": "Roll back volume", "SetSchedule": "Set snapshot schedule",
	"CreateDiskKey": "Store disk key", "DiskPassphrase": "Fetch disk passphrase",
	"ReplacePeer": "Move replica", "Init": "Create certificate authority", "RotateAuthority": "Rotate certificate authority",
	"RotateSealKey": "Replace seal key", "ConfirmRecoveryKey": "Verify recovery key file",
	"InviteMachine": "Create machine token", "Join": "Join machine", "SetTrust": "Change access settings",
	"Backup": "Back up metadata", "Restore": "Restore metadata", "ListAudit": "Read audit log",
	"ShutdownCluster": "Shut down cluster", "CollectFiles": "Collect files for a report", "AddChannel": "Add notification channel",
	"RemoveChannel": "Remove notification channel", "TestChannel": "Test notification channel",
	"CreateBackup": "Back up volumes", "OpenTransfer": "Start export or import", "ShowHostSecrets": "Read CHAP secrets",
	"ClearVolumeReservation": "Clear reservation", "Scrub": "Start scrub",
	"ScanLuns": "Scan another SAN", "CreateFromLuns": "Move in from another SAN", "ReleaseLuns": "Release LUNs of another SAN",
	"RestoreLive": "Restore backup live", "RollbackVolumes": "Roll back volumes",
}

var wordStart = regexp.MustCompile(`([a-z])([A-Z])`)

// auditVolumes has the name of each volume by the target of its binding.
type auditVolumes map[string]string

func (v *visit) auditVolumes(ctx context.Context) (auditVolumes, error) {
	out := auditVolumes{}
	for _, deleted := range []bool{true, false} {
		r, err := v.admin.ListVolumes(ctx, &metav1.ListVolumesRequest{Deleted: deleted})
		if err != nil {
			return out, err
		}
		for _, m := range r.GetVolumes() {
			out[adminapi.BindingTarget(m)] = m.GetName()
		}
	}
	return out, nil
}

// describe puts an entry into words.
func (known auditVolumes) describe(e *metav1.AuditEntry) auditEntry {
	out := auditEntry{AuditEntry: e, Action: auditActions[e.GetCall()]}
	if out.Action == "" {
		out.Action = format.Capital(strings.ToLower(wordStart.ReplaceAllString(e.GetCall(), "$1 $2")))
	}
	d := json.NewDecoder(strings.NewReader(e.GetRequest()))
	d.UseNumber()
	if !eachValue(d, "", func(name, value string) { out.Fields = append(out.Fields, known.field(e.GetCall(), name, value)) }) {
		out.Fields = []auditField{{Name: "request", Value: e.GetRequest()}} // an old entry may be truncated
	}
	return out
}

// eachValue calls f for each string, number and boolean in the next JSON value, in their order. It reports whether the
// value is well-formed.
func eachValue(d *json.Decoder, name string, f func(name, value string)) bool {
	t, err := d.Token()
	open, nested := t.(json.Delim)
	if err != nil {
		return false
	}
	if !nested {
		f(name, text(t))
		return true
	}
	for d.More() {
		inner := name
		if open == '{' {
			key, err := d.Token()
			if err != nil {
				return false
			}
			inner = strings.TrimPrefix(name+"_"+text(key), "_")
		}
		if !eachValue(d, inner, f) {
			return false
		}
	}
	_, err = d.Token()
	return err == nil
}

var sizeField = regexp.MustCompile(`(^|_)(size|bytes|offset|length|stripe_unit)$`)

// field gives a field of a request a common name, and its value a unit.
func (known auditVolumes) field(call, name, value string) auditField {
	ofVolume := strings.HasSuffix(call, "Volume") && call != "CloneVolume" ||
		slices.Contains([]string{"BeginImport", "ClearVolumeReservation", "CreateFromLuns", "ChangeFill"}, call)
	n, err := strconv.ParseUint(value, 10, 63)
	number := err == nil
	var unixMs int64
	switch {
	case name == "iqn" && known[value] != "":
		name = "volume"
		value = known[value]
	case number && (name == "deleted" || name == "volume" && call == "UndeleteVolume"): // the metaserver adds volume_name
		name = "volume_id"
	case name == "volumes", name == "volume_name", name == "volume_names", name == "deleted", name == "name" && ofVolume,
		name == "volumes_name", name == "restore_names", name == "clones_volume":
		name = "volume"
	case name == "name" && call == "CloneVolume", name == "clones_name":
		name = "clone"
	case name == "iqn":
		name = "target"
	case name == "initiator", name == "initiator_name", name == "hosts_initiator", name == "hosts_name", name == "host_names",
		name == "expected_initiators":
		name = "host"
	case value == "true":
		value = "yes"
	case !number:
	case name == "bytes_per_second":
		name = "bandwidth"
		value = sizeText(n) + "/s"
	case sizeField.MatchString(name):
		value = sizeText(n)
	case strings.HasSuffix(name, "_unix_ms"):
		name = strings.TrimSuffix(name, "_unix_ms")
		unixMs = int64(n)
		value = timeText(unixMs)
	case strings.HasSuffix(name, "_ms"):
		name = strings.TrimSuffix(name, "_ms")
		value += " ms"
	case strings.HasSuffix(name, "_seconds"):
		name = strings.TrimSuffix(name, "_seconds")
		value = format.Seconds(n)
	}
	return auditField{strings.ReplaceAll(strings.TrimPrefix(name, "initiator_"), "_", " "), value, unixMs}
}

// concerns reports whether an entry names a volume or one of its snapshots.
func (e auditEntry) concerns(volume string) bool {
	return slices.ContainsFunc(e.Fields, func(f auditField) bool {
		return slices.Contains([]string{"volume", "clone", "new name"}, f.Name) && strings.EqualFold(f.Value, volume)
	})
}

// compact drops repeated fields, and joins the values of a list.
func (e auditEntry) compact() auditEntry {
	var out []auditField
	var values [][]string
	seen := map[auditField]bool{}
	for _, f := range e.Fields {
		switch last := len(out) - 1; {
		case seen[f]:
		case last >= 0 && out[last].Name == f.Name && f.UnixMs == 0 && out[last].UnixMs == 0:
			values[last] = append(values[last], f.Value)
		default:
			out = append(out, f)
			values = append(values, []string{f.Value})
		}
		seen[f] = true
	}
	for i := range out {
		out[i].Value = strings.Join(values[i], ", ")
	}
	e.Fields = out
	return e
}

// audit shows a page of the audit log. The metaserver filters by caller, and the console by volume.
func audit(ctx context.Context, v *visit) (data, error) {
	q := &metav1.ListAuditRequest{Limit: rowsMax, Caller: v.Field("by")}
	volume := v.Field("volume")
	q.Before, _ = strconv.ParseUint(v.Field("before"), 10, 64) // 0 starts at the newest entry
	if volume != "" {
		q.Limit = auditBatch
	}
	known, err := v.auditVolumes(ctx)
	if err != nil {
		return nil, err
	}
	var found []auditEntry
	for range auditCallsMax {
		r, err := v.trust.ListAudit(ctx, q)
		if err != nil {
			return nil, err
		}
		for _, e := range r.GetEntries() {
			if len(found) == rowsMax {
				return data{"Entries": found, "Next": found[rowsMax-1].GetNumber()}, nil
			}
			if entry := known.describe(e); volume == "" || entry.concerns(volume) {
				found = append(found, entry.compact())
			}
		}
		q.Before = r.GetNext()
		if q.GetBefore() == 0 || volume == "" {
			break
		}
	}
	return data{"Entries": found, "Next": q.GetBefore()}, nil
}
