package cli

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	metav1 "github.com/ashlar-storage/ashlar/api/meta/v1"
	"github.com/ashlar-storage/ashlar/internal/admin/adminapi"
	"github.com/ashlar-storage/ashlar/internal/base/action"
	"github.com/ashlar-storage/ashlar/internal/base/format"
	"github.com/ashlar-storage/ashlar/internal/control/diskid"
	"github.com/ashlar-storage/ashlar/internal/control/sanurl"
)

// identityOut is the identity of a LUN of another SAN, in JSON.
type identityOut struct {
	// WWID is the name of the disk for Linux's multipath, or empty.
	WWID string `json:"wwid" from:"-"`
	// Serial has no padding. Designators are the hexadecimal descriptors of the VPD page 83h.
	Serial      string   `json:"serial" from:"-"`
	Designators []string `json:"designators" from:"-"`
}

func (o *identityOut) derive(from proto.Message) {
	id := from.(*metav1.DiskIdentity)
	o.WWID = diskid.Of(&metav1.Volume{Identity: id}).WWID
	o.Serial = strings.Trim(string(id.GetSerial()), " \x00")
	o.Designators = orEmpty(collect(id.GetDesignators(), hex.EncodeToString))
}

// write writes the field of a volume. o may be nil.
func (o *identityOut) write(w io.Writer) {
	if o != nil {
		writeField(w, "Hosts see", fmt.Sprintf("WWID %s, serial %s (kept from another SAN)", format.OrDash(o.WWID), format.OrDash(o.Serial)))
	}
}

// scanOut is the result of a scan or a release, in JSON.
type scanOut struct {
	Initiator string      `json:"initiator"`
	LUNs      []sanLUNOut `json:"luns"`
	Problems  []string    `json:"problems"`
}

type sanLUNOut struct {
	URL               string       `json:"url"`
	LUN               uint32       `json:"lun"`
	SizeBytes         uint64       `json:"size_bytes"`
	LogicalBlock      uint32       `json:"logical_block_bytes"`
	Vendor            string       `json:"vendor"`
	Product           string       `json:"product"`
	Identity          *identityOut `json:"identity"`
	Thin              bool         `json:"thin"`
	ReservedByCluster bool         `json:"reserved_by_cluster"`
	// ForeignKeys are hexadecimal.
	ForeignKeys []string `json:"foreign_keys" from:"-"`
	// Unusable is why the LUN cannot be a source, and Volume is the volume that is being filled from it.
	Unusable string `json:"unusable"`
	Volume   string `json:"volume"`
}

var newScanOut = converter[*metav1.ScanLunsReply, scanOut]()

func (o *sanLUNOut) derive(from proto.Message) {
	o.ForeignKeys = orEmpty(collect(from.(*metav1.SanLun).GetForeignKeys(), func(key uint64) string { return fmt.Sprintf("%#x", key) }))
}

func (o *sanLUNOut) state() string {
	switch {
	case o.Volume != "":
		return "source of " + o.Volume
	case o.Unusable != "":
		return "unusable"
	case o.ReservedByCluster:
		return "reserved by this cluster"
	}
	return "available"
}

// parseSANURL parses the URL of another SAN.
func parseSANURL(text string) (sanurl.URL, error) {
	u, err := sanurl.Parse(text)
	if errors.Is(err, sanurl.ErrCredentials) {
		err = fmt.Errorf("%w: put them into a file, and specify --chap-file", err)
	}
	return u, err
}

// needTarget returns an error unless a URL names a target or a LUN.
func (inv *invocation) needTarget(u sanurl.URL) error {
	if u.Target != "" {
		return nil
	}
	scan := append([]string{"ashlar volume scan", action.Quote(u.String())}, inv.givenFlags(func(name string) bool { return name == "chap-file" })...)
	return fmt.Errorf("%s names no target: add /IQN or /IQN/LUN. To list them: %s", u, inv.commandLine(strings.Join(scan, " ")))
}

func volumeScan() *cobra.Command {
	chapFile, release := "", false
	c := newCommand("scan URL", "List the LUNs of another SAN, or release them", cobra.ExactArgs(1),
		func(ctx context.Context, inv *invocation, args []string) error {
			u, err := parseSANURL(args[0])
			if err != nil {
				return err
			}
			login, err := inv.readCHAPFile(ctx, chapFile)
			if err != nil {
				return err
			}
			var r *metav1.ScanLunsReply
			if !release {
				r, err = callWithTimeout(ctx, inv, inv.Admin.ScanLuns, &metav1.ScanLunsRequest{Url: u.String(), Login: login})
			} else if err = inv.needTarget(u); err == nil {
				r, err = callWithTimeout(ctx, inv, inv.Admin.ReleaseLuns, &metav1.ReleaseLunsRequest{Url: u.String(), Login: login})
			}
			if err != nil {
				return err
			}
			return inv.printScan(newScanOut(r), release)
		})
	c.Long = c.Short + `.

URL is iscsi://HOST[:PORT], optionally followed by /IQN or /IQN/LUN. A worker
logs in to the SAN, so the SAN has to allow the initiator name that the command
prints, even if it fails. A scan changes nothing. To migrate a LUN into a
volume, see "ashlar volume create --help".

A LUN stays reserved after its fill, so that a forgotten host cannot use it.
--release removes that reservation, unless a fill still needs the LUN.

` + chapFileHelp
	c.Example = "  ashlar volume scan iscsi://old-san\n  ashlar volume scan iscsi://old-san/iqn.2001-04.com.example:db/3 --release"
	c.Flags().StringVar(&chapFile, "chap-file", "", chapFileUsage)
	c.Flags().BoolVar(&release, "release", false, "remove the cluster's reservation from the LUN, or from all LUNs of the target")
	markLongRunning(c)
	return c
}

const chapFileUsage = "read the CHAP credentials for the other SAN from `FILE`, or - for stdin"

// printScan prints the LUNs and the problems. It returns the problems as an error if there are no LUNs.
func (inv *invocation) printScan(o scanOut, released bool) error {
	err := inv.Print(o, func(w io.Writer) {
		if released {
			for _, l := range o.LUNs {
				writeRow(w, l.URL+" is no longer reserved by this cluster")
			}
			return
		}
		writeRow(w, "The cluster's initiator name is "+o.Initiator)
		if len(o.LUNs) > 0 {
			writeRow(w)
			writeRow(w, "URL", "SIZE", "BLOCK", "THIN", "PRODUCT", "WWID", "STATE")
		}
		for _, l := range o.LUNs {
			writeRow(w, l.URL, format.Size(l.SizeBytes), l.LogicalBlock, format.YesNo(l.Thin), format.OrDash(strings.TrimSpace(l.Vendor+" "+l.Product)),
				format.OrDash(cmp.Or(l.Identity, &identityOut{}).WWID), l.state())
		}
	})
	if err != nil {
		return err
	}
	if len(o.LUNs) == 0 {
		return errors.New(cmp.Or(strings.Join(o.Problems, "\n"), "the SAN shows no LUNs"))
	}
	for _, l := range o.LUNs {
		if l.Unusable != "" && !released {
			inv.Err.Note("%s cannot be used: %s", l.URL, l.Unusable)
		}
	}
	for _, problem := range o.Problems {
		inv.Err.Note("Warning: %s", problem)
	}
	return nil
}

// lunFlags are the flags of "volume create" for a LUN as the source.
type lunFlags struct {
	chapFile                    string
	keepIdentity, noReservation bool
}

func (f *lunFlags) add(c *cobra.Command) {
	c.Flags().StringVar(&f.chapFile, "chap-file", "", chapFileUsage)
	c.Flags().BoolVar(&f.keepIdentity, "keep-identity", false, "show hosts the LUN's WWID and serial number; no host may see both the LUN and the volume")
	c.Flags().BoolVar(&f.noReservation, "no-reservation", false, "do not reserve the LUN, for a SAN without persistent reservations")
}

// isSANURL reports whether the value of --from is meant as a LUN.
func isSANURL(from string) bool {
	return strings.HasPrefix(strings.ToLower(strings.TrimSpace(from)), sanurl.Scheme)
}

// createFromLUNs creates a volume like q for each LUN at a URL.
func (inv *invocation) createFromLUNs(ctx context.Context, q *metav1.CreateVolumeRequest, from string, f lunFlags) error {
	u, err := parseSANURL(from)
	if err != nil {
		return fmt.Errorf("--from: %w", err)
	}
	if err := cmp.Or(
		inv.needTarget(u),
		inv.refuseFlags("does not apply to a LUN: the volume takes its size and block size, and can be resized afterwards", "size", "block-size"),
		inv.refuseFlags("describes an image, and does not apply to a LUN", "format", "sha256", "force"),
	); err != nil {
		return err
	}
	if f.keepIdentity && f.noReservation {
		return errors.New("--keep-identity excludes --no-reservation: only the reservation keeps a host that sees both disks from reading stale data")
	}
	login, err := inv.readCHAPFile(ctx, f.chapFile)
	if err != nil {
		return err
	}
	if !inv.command.Flags().Changed("timeout") {
		inv.Timeout = workTimeout // the SAN may be slow, and there may be many LUNs
	}
	r, err := callWithTimeout(ctx, inv, inv.Admin.CreateFromLuns, &metav1.CreateFromLunsRequest{
		Name: q.GetName(), Url: u.String(), Login: login, KeepIdentity: f.keepIdentity, NoReservation: f.noReservation,
		ChunkSize: q.GetChunkSize(), StripeUnit: q.GetStripeUnit(), StripeCount: q.GetStripeCount(), Pool: q.GetPool(), Labels: q.GetLabels(), Reserve: q.Reserve,
	})
	if err != nil {
		return inv.explainUnfilled(err)
	}
	inv.warnChanged(r)
	defer inv.noteFills(r.GetVolumes())
	out := newVolumesOut(r.GetVolumes())
	if u.HasLUN && len(out) == 1 {
		return inv.printVolumeOut(out[0])
	}
	return inv.Print(out, func(w io.Writer) { writeCreated(w, r.GetVolumes()) })
}

// writeCreated writes a line for each new volume with a fill.
func writeCreated(w io.Writer, volumes []*metav1.Volume) {
	for _, v := range volumes {
		text := fmt.Sprintf("volume %s created (%s)", v.GetName(), format.Size(v.GetSize()))
		if v.GetFill() != nil {
			text += " from " + adminapi.FillSource(v.GetFill())
		}
		writeRow(w, text)
	}
}
